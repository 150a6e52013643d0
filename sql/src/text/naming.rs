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
/// Names of versions, unless they have other words, as `cross_section` does.
const NUMBERINGS: [&str; 6] = [
    "ver", "firmware", "release", "revision", "section", "chapter",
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
    let words = words(name);
    words == ["long"] || words.iter().any(|it| COORDINATES.contains(&it.as_str()))
}

/// Whether it has versions or numbers of sections, among which `1.10` follows `1.9`.
pub fn has_versions(name: &str) -> bool {
    let words = words(name);
    words.iter().any(|it| it == "version") || NUMBERINGS.contains(&words.concat().as_str())
}

/// Whether two names have the same letters and digits.
pub fn are_spellings(one: &str, other: &str) -> bool {
    words(one).concat() == words(other).concat()
}

/// Checks that columns are renamed in their order. `pairs`: the name in the header and the declared one of each.
///
/// # Errors
/// A declared name is that of another column, with more or fewer words, and neither column keeps a word of its name.
pub fn check_renaming(pairs: Vec<[&str; 2]>) -> Result<(), String> {
    let is_part = |part: &str, all: &str| {
        let (part, all) = (words(part), words(all));
        !part.is_empty() && part.iter().all(|it| all.contains(it))
    };
    let is_kept = |[old, new]: &[&str; 2]| {
        are_spellings(old, new) || words(old).iter().any(|it| is_part(it, new))
    };
    let changed: Vec<_> = pairs.into_iter().filter(|it| !is_kept(it)).collect();
    for [own, new] in &changed {
        let is_similar = |it: &&[&str; 2]| {
            are_spellings(it[0], new) || is_part(it[0], new) || is_part(new, it[0])
        };
        if let Some([other, _]) = changed.iter().find(is_similar) {
            return Err(format!(
                "the declared column {new} resembles its column {other}, but is in the place of {own}: declare the \
                 columns in their order, or use the option names of read_csv"
            ));
        }
    }
    Ok(())
}
