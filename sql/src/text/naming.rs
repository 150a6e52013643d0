//! What the name of a column says about it.

const COORDINATES: [&str; 7] = [
    "lat",
    "lon",
    "lng",
    "latitude",
    "longitude",
    "breitengrad",
    "längengrad",
];
const VERSIONS: [&str; 8] = [
    "version", "ver", "release", "revision", "firmware", "section", "chapter", "clause",
];

/// The words of a name such as `unit_price` or `appVersion`, in lower case.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut follows_lower) = (String::new(), false);
    for letter in name.chars() {
        spaced.extend((follows_lower && letter.is_uppercase()).then_some(' '));
        spaced.extend(letter.to_lowercase());
        follows_lower = letter.is_lowercase();
    }
    let words = spaced.split(|it: char| !it.is_alphanumeric());
    words
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Whether it has degrees, which are never thousands.
pub fn has_coordinates(name: &str) -> bool {
    words(name)
        .last()
        .is_some_and(|it| COORDINATES.contains(&it.as_str()))
}

/// Whether it has versions or numbers of sections, among which `1.10` follows `1.9`.
pub fn has_versions(name: &str) -> bool {
    words(name)
        .last()
        .is_some_and(|it| VERSIONS.contains(&it.as_str()))
}

/// Whether two names have the same letters and digits.
pub fn are_spellings(one: &str, other: &str) -> bool {
    words(one).concat() == words(other).concat()
}

/// Whether one name is a spelling of the other, or some of its words.
pub fn are_similar(one: &str, other: &str) -> bool {
    let is_part = |part: &[String], all: &[String]| {
        !part.is_empty() && part.iter().all(|it| all.contains(it))
    };
    let (first, second) = (words(one), words(other));
    are_spellings(one, other) || is_part(&first, &second) || is_part(&second, &first)
}
