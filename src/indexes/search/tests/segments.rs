//! The encodings within segments, against plain computations.

use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeBounds;

use super::{ask, index};
use crate::search::columns::within;
use crate::search::postings::Dictionary;
use crate::search::postings::building::{Budget, Builder, Frequencies};
use crate::search::vector::{Space, widen};

#[test]
fn postings_keep_their_details_in_a_merge() {
    let (mut rng, mut builders) = (
        fastrand::Rng::with_seed(1),
        [(); 3].map(|()| Builder::default()),
    );
    let (mut numbers, mut expected) = (vec![Vec::new(); 3], vec![Vec::new(); 3]);
    for doc in 0..2_000 {
        let (source, is_alive) = (rng.usize(..3), rng.u8(..5) > 0);
        let old = numbers[source].len() as u32;
        numbers[source].push(is_alive.then_some(doc));
        for term in (0..3).filter(|&it| doc % [1, 7, 90][it] == 0) {
            let (frequency, fields) = (rng.u32(1..20), 1 << [0, 3, 4, 127][rng.usize(..4)]);
            let positions = Vec::from_iter((0..rng.u32(..60)).map(|it| it.pow(4)));
            let number = builders[source].number(&[term as u8]);
            builders[source].add(
                (number, old),
                (frequency, fields),
                positions.iter().copied(),
            );
            expected[term].extend(is_alive.then_some((doc, frequency, fields, positions)));
        }
    }
    let finish = |builder: Builder| {
        let frequencies = Frequencies {
            are_kept: true,
            on_sum: &mut |_, _| {},
        };
        builder.finish(&mut Budget::default(), frequencies)
    };
    let merged = Dictionary::merged(&builders.map(finish).each_ref(), &numbers);
    for (term, step) in (0..3).flat_map(|term| [1, 4, 45].map(|step| (term, step))) {
        let mut postings = merged.postings(term);
        let mut found = postings
            .among(&Vec::from_iter((0..2_100).step_by(step as usize)), |&it| it)
            .into_iter();
        for (doc, frequency, fields, positions) in
            expected[term].iter().filter(|it| it.0 % step == 0)
        {
            let at = found.next().unwrap() as usize;
            assert_eq!(postings.docs[at], *doc);
            assert_eq!(postings.frequency(at, *fields), Some(*frequency));
            assert_eq!(postings.frequency(at, !fields), None);
            assert_eq!(Vec::from_iter(postings.positions(at)), *positions);
        }
        assert_eq!(found.next(), None);
    }
}

#[test]
fn bounds_hold_at_zero_and_infinity() {
    let numbers = [
        f64::NEG_INFINITY,
        -1.0,
        -0.0,
        0.0,
        5e-324,
        f64::MAX,
        f64::INFINITY,
    ];
    let all = numbers
        .map(|it| [Included(it), Excluded(it), Unbounded])
        .concat();
    for bounds in all
        .iter()
        .flat_map(|&low| all.iter().map(move |&high| (low, high)))
    {
        assert_eq!(
            numbers.map(within(bounds)),
            numbers.map(|it| bounds.contains(&it)),
            "{bounds:?}"
        );
    }
}

#[test]
fn all_half_floats_are_widened_exactly() {
    for bytes in (0..=u16::MAX).map(u16::to_le_bytes) {
        let (found, expected) = (widen(bytes), half::f16::from_le_bytes(bytes).to_f32());
        assert!(
            found.to_bits() == expected.to_bits() || found.is_nan() && expected.is_nan(),
            "{bytes:?}"
        );
    }
}

#[test]
fn all_types_of_vectors_have_the_same_distances() {
    let [one, other] =
        [5, 7].map(|period| Vec::from_iter((0..37).map(|it| f64::from(it % period))));
    let sum = |term: fn(f64, f64) -> f64| {
        one.iter()
            .zip(&other)
            .map(|(a, b)| term(*a, *b))
            .sum::<f64>()
    };
    let (dot, norms) = (sum(|a, b| a * b), sum(|a, _| a * a) * sum(|_, b| b * b));
    for (metric, expected) in [
        ("L2", sum(|a, b| (a - b).powi(2))),
        ("IP", 1.0 - dot),
        ("COSINE", 1.0 - dot / norms.sqrt()),
    ] {
        for element in ["FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16", "INT8", "UINT8"] {
            let (space, mut bytes) = (
                Space {
                    element,
                    metric,
                    ..Space::default()
                },
                Vec::new(),
            );
            one.iter()
                .chain(&other)
                .for_each(|&it| space.push(it, &mut bytes).unwrap());
            let (one, other) = bytes.split_at(bytes.len() / 2);
            assert!(
                (space.distance(one)(other) - expected).abs() < 1e-6,
                "{element} {metric}"
            );
        }
    }
}

#[test]
fn great_lengths_and_frequencies_count_in_scores() {
    let index = index("SCHEMA t TEXT WEIGHT 70000", &["t=x y y", "t=x y", "t=x x"]);
    assert_eq!(ask(&index, "FT.SEARCH i x NOCONTENT"), "3 c b a");
}
