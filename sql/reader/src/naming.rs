//! What the name of a column says about it.

/// Renamed columns that are compared with each other. Longer lists come from programs.
const COMPARED_MAX: usize = 100;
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

/// Whether it has degrees of latitude.
pub fn has_latitudes(name: &str) -> bool {
    words(name)
        .iter()
        .any(|it| matches!(&**it, "lat" | "latitude" | "breitengrad"))
}

/// Whether it has degrees of longitude, provided that another column has latitudes.
pub fn has_longitudes(name: &str) -> bool {
    let words = words(name);
    words == ["long"]
        || words
            .iter()
            .any(|it| matches!(&**it, "longitude" | "längengrad" | "lon" | "lng"))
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
    let is_part = |part: &[String], all: &[String]| {
        !part.is_empty()
            && (part.iter().all(|it| all.contains(it)) || part.concat() == all.concat())
    };
    let is_stem = |short: &String, long: &String| {
        short == long || short.len() >= 3 && long.starts_with(short)
    };
    let is_kept = |[old, new]: &[Vec<String>; 2]| {
        is_part(old, new)
            || old.iter().any(|one| {
                new.iter()
                    .any(|other| is_stem(one, other) || is_stem(other, one))
            })
    };
    let all = pairs
        .into_iter()
        .take(COMPARED_MAX)
        .map(|it| (it, it.map(words)));
    let changed: Vec<_> = all.filter(|it| !is_kept(&it.1)).collect();
    for ([own, new], [_, declared]) in &changed {
        let similar = changed
            .iter()
            .find(|(_, [old, _])| is_part(old, declared) || is_part(declared, old));
        if let Some(([other, _], _)) = similar {
            return Err(format!(
                "the declared column {new} resembles its column {other}, but is in the place of {own}: declare the \
                 columns in their order, or use the option names of read_csv"
            ));
        }
    }
    Ok(())
}
