//! Trees against a vector with the same records.

use super::*;

fn records(tree: &Tree) -> Vec<Vec<u8>> {
    let (mut all, mut index) = (Vec::new(), 0);
    while index < tree.len() {
        let (begin, leaf) = tree.leaf(index);
        assert_eq!(begin, index);
        all.extend(leaf.map(<[u8]>::to_vec));
        index = all.len();
    }
    all
}

#[test]
fn a_tree_is_a_sequence() {
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..20 {
        let (mut tree, mut model) = (Tree::default(), Vec::new());
        for step in 0..3_000_usize {
            let len = model.len();
            if random.u8(..4) == 0 && len > 0 {
                let index = random.usize(..len);
                let record = vec![random.u8(..); random.usize(..300)];
                tree.replace(index, &[&record]);
                model[index] = record;
            } else if random.usize(..10) < if step < 2_000 { 8 } else { 2 } || len == 0 {
                let index = [0, len, random.usize(..=len)][random.usize(..3)];
                let bytes = if random.u8(..) == 0 {
                    [5_000, 70_000][random.usize(..2)]
                } else {
                    random.usize(..60)
                };
                let record = vec![random.u8(..); bytes];
                tree.insert(index, &[&record[..bytes / 2], &record[bytes / 2..]]);
                model.insert(index, record);
            } else {
                let begin = random.usize(..len);
                let most = if random.u8(..) == 0 {
                    len - begin
                } else {
                    3.min(len - begin)
                };
                let range = begin..begin + random.usize(..=most);
                tree.remove(range.clone());
                model.drain(range);
            }
            if let Some(index) = step.checked_rem(model.len()) {
                let (begin, mut leaf) = tree.leaf(index);
                assert_eq!(leaf.nth(index - begin), Some(&model[index][..]));
            }
        }
        assert_eq!(records(&tree), model);
        assert_eq!(tree.bytes, tree.root.as_ref().map_or(0, Child::bytes));
        let copy = tree.clone();
        tree.remove(0..tree.len() / 2);
        assert_eq!(records(&copy), model);
    }
}

#[test]
fn sorted_records_are_found() {
    let mut random = fastrand::Rng::with_seed(8);
    let (mut tree, mut model) = (Tree::default(), Vec::<[u8; 8]>::new());
    for _ in 0..5_000 {
        let key = random.u64(..3_000).to_be_bytes();
        let before = |record: &[u8]| record < &key[..];
        let (at, found) = tree.seek(Some(u64::from_be_bytes(key)), &before);
        let at = at.index;
        assert_eq!(at, model.partition_point(|other| *other < key));
        assert_eq!(tree.seek(None, &before).0.index, at);
        assert_eq!(found, model.get(at).map(|key| &key[..]));
        if at < model.len() && random.u8(..3) == 0 {
            tree.remove(at..at + 1);
            model.remove(at);
        } else {
            tree.insert(at, &[&key]);
            model.insert(at, key);
        }
    }
}

/// Checks the lengths and first bytes that the nodes have of their children. Returns the height.
fn check(child: &Child) -> usize {
    let (len, height) = match &*child.node {
        Node::Leaf(leaf) => (records::count(leaf.bytes()), 0),
        Node::Cold(chunk) => (chunk.len, 0),
        Node::Inner { children: all, .. } => (
            all.iter().map(|it| it.len).sum(),
            all.iter().map(check).max().unwrap(),
        ),
    };
    assert!(len > 0);
    assert_eq!(
        (child.len, Some(child.first)),
        (len, first_bytes(child.first_record()))
    );
    height + 1
}

#[test]
fn writes_through_cursors_keep_the_order_and_can_be_reverted() {
    let (mut random, mut height) = (fastrand::Rng::with_seed(10), 0);
    let (mut tree, mut model) = (Tree::default(), std::collections::BTreeMap::new());
    for round in 0..60 {
        let (earlier, copy) = (records(&tree), tree.clone());
        tree.note_edits(Box::default());
        for step in 0..1_000 {
            let number = [random.u64(..6_000), 6_000 + step, 1_000 - step][round % 3];
            let key = number.to_be_bytes();
            let (at, next) = tree.seek(Some(number), &|record| record < &key[..]);
            let exists = next.is_some_and(|it| it.starts_with(&key));
            assert_eq!(exists, model.contains_key(&number));
            if random.usize(..60) >= round {
                let most = if random.u8(..) == 0 { 80_000 } else { 200 };
                let record = [&key[..], &vec![random.u8(..); random.usize(..most)]].concat();
                let parts: [&[u8]; 2] = record.split_at(random.usize(..=8)).into();
                tree.put_at(if exists { Ok(at) } else { Err(at) }, &parts);
                model.insert(number, record);
            } else if model.remove(&number).is_some() {
                tree.remove_at(&at);
            }
        }
        assert!(records(&tree).iter().eq(model.values()), "round {round}");
        assert_eq!(tree.bytes, tree.root.as_ref().map_or(0, Child::bytes));
        height = height.max(check(tree.root.as_ref().unwrap()));
        let edits = tree.take_edits().unwrap();
        assert!(records(&edits.tree_before(&tree)) == earlier && records(&copy) == earlier);
    }
    assert_eq!(height, 3);
}

#[test]
fn appended_records_get_shortcuts() {
    let mut tree = Tree::default();
    (0..1_000).for_each(|index| tree.insert(index, &[&[7; 15]]));
    let longest_walk = (0..1_000).map(|index| index - tree.leaf(index).0).max();
    assert!(longest_walk.unwrap() < LEAF_BYTES_MAX / 16 / 3);
}

#[test]
fn a_built_tree_can_be_changed_like_any_other() {
    let mut random = fastrand::Rng::with_seed(9);
    for len in [0, 1, 70, 30_000] {
        let mut record = || vec![random.u8(..); [0, 9, 30, 300, 3_000][random.usize(..5)]];
        let mut model: Vec<Vec<u8>> = (0..len).map(|_| record()).collect();
        let mut builder = TreeBuilder::default();
        model.iter().for_each(|record| builder.push(&[record]));
        let mut tree = builder.finish();
        assert_eq!(records(&tree), model);
        for index in [0, len / 2, len + 2] {
            model.insert(index, record());
            tree.insert(index, &[&model[index]]);
        }
        tree.remove(1..len / 2 + 1);
        model.drain(1..len / 2 + 1);
        assert_eq!(records(&tree), model);
        assert_eq!(tree.bytes, tree.root.as_ref().map_or(0, Child::bytes));
    }
}

#[test]
fn records_in_falling_order_after_a_full_leaf_share_leaves() {
    fn leaves(child: &Child) -> usize {
        match &*child.node {
            Node::Leaf(_) | Node::Cold(_) => 1,
            Node::Inner { children, .. } => children.iter().map(leaves).sum(),
        }
    }
    let (mut tree, record) = (Tree::default(), [7; 31]);
    let full = LEAF_BYTES_MAX / 32;
    for index in (0..=full).chain([full; 1_000]) {
        tree.insert(index, &[&record]);
    }
    assert!(leaves(tree.root.as_ref().unwrap()) <= 2 * tree.len() / full + 2);
}

#[test]
fn a_few_records_share_a_leaf_with_a_long_one() {
    for (bytes, most) in [(3_072, ONE_LEAF_RECORDS_MAX), (20_000, 1)] {
        let mut tree = Tree::default();
        tree.insert(0, &[&vec![7; bytes]]);
        for len in 2..12 {
            tree.insert([0, 1, len - 1][len % 3], &[&[7; 20]]);
            assert_eq!(check(tree.root.as_ref().unwrap()) == 1, len <= most);
        }
    }
}

#[test]
fn a_pass_in_slices_moves_each_leaf_once_unless_it_is_shared() {
    use crate::machine::fragmentation::Mover;

    let mut tree = Tree::default();
    for index in 0..20_000_usize {
        tree.insert(index / 2, &[&[index as u8; 50]]);
    }
    let (model, bytes) = (records(&tree), tree.memory_bytes());
    let pass = |tree: &mut Tree, work: usize| {
        let (mut mover, mut next, mut moved) = (Mover::of_all(), Some(0), 0);
        while let Some(from) = next {
            let (rest, count) = mover.slice(work, |it| tree.defragment(from, it));
            assert!(rest.is_none_or(|it| it > from));
            (next, moved) = (rest, moved + count);
        }
        moved
    };
    let all = pass(&mut tree, usize::MAX);
    assert!(all > 1_000);
    assert_eq!([pass(&mut tree, 1), pass(&mut tree, 10_000)], [all; 2]);
    let clone = tree.clone();
    assert_eq!(pass(&mut tree, 1), 0);
    assert!(tree.is_same(&clone) && records(&tree) == model && tree.memory_bytes() == bytes);
}
