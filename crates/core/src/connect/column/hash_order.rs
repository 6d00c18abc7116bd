//! Reproduces the iteration order of `java.util.HashMap`.
//!
//! Debezium stores hstore values and sparse vectors in a `HashMap`, so it publishes their entries in bin order. A bin
//! is a list until it receives a ninth entry. At that point a small table grows, and a large table turns the bin into a
//! red-black tree.
//!
//! A tree bin also iterates in insertion order, with two exceptions: the root always moves to the front, and an entry
//! added to an existing tree follows its parent. OpenJDK has behaved this way since version 8 (`treeifyBin`,
//! `putTreeVal`, `moveRootToFront`, `split`).

use std::cmp::Ordering;
use std::mem;

/// The parts of a key that determine its position in the map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// The hash code, with the high bits mixed into the low bits.
    hash: i32,
    /// The UTF-16 code units, which order keys with equal hash codes.
    units: Vec<u16>,
}

impl Key {
    /// Returns the key for a Java `String`.
    pub(super) fn from_text(text: &str) -> Self {
        let units: Vec<u16> = text.encode_utf16().collect();
        let code = units.iter().fold(0_i32, |code, unit| code.wrapping_mul(31).wrapping_add(i32::from(*unit)));
        Self { hash: spread(code), units }
    }

    /// Returns the key for a Java `Short`.
    pub(super) fn from_number(number: i16) -> Self {
        Self { hash: spread(i32::from(number)), units: Vec::new() }
    }
}

const fn spread(code: i32) -> i32 {
    code ^ (code.cast_unsigned() >> 16).cast_signed()
}

/// Returns the indexes of `keys` in iteration order, for a map with this initial capacity that received the keys in
/// slice order.
pub(super) fn iteration_order(keys: &[Key], capacity: usize) -> Vec<usize> {
    let mut table = Table { keys, bins: Vec::new(), len: 0 };
    table.bins.resize_with(capacity.next_power_of_two(), Bin::default);
    for key in 0..keys.len() {
        table.put(key);
    }
    table.bins.into_iter().flat_map(Bin::into_order).collect()
}

/// A list with more entries than this becomes a tree.
const TREEIFY_THRESHOLD: usize = 8;
/// When the table grows, a tree with at most this many entries becomes a list.
const UNTREEIFY_THRESHOLD: usize = 6;
/// A table with fewer bins than this grows instead of creating a tree.
const MIN_TREEIFY_CAPACITY: usize = 64;

struct Table<'a> {
    keys: &'a [Key],
    /// The length is always a power of two.
    bins: Vec<Bin>,
    len: usize,
}

impl Table<'_> {
    fn put(&mut self, key: usize) {
        let at = bin_of(self.keys, key, self.bins.len());
        let is_large = self.bins.len() >= MIN_TREEIFY_CAPACITY;
        let Some(bin) = self.bins.get_mut(at) else { return };
        let is_too_long = match bin {
            Bin::List(list) => {
                list.push(key);
                list.len() > TREEIFY_THRESHOLD
            }
            Bin::Tree(tree) => {
                tree.put(self.keys, key);
                false
            }
        };
        match (is_too_long, is_large) {
            (true, true) => *bin = Bin::tree(self.keys, mem::take(bin).into_order()),
            (true, false) => self.grow(),
            (false, _) => {}
        }
        self.len += 1;
        if self.len > self.bins.len() * 3 / 4 {
            self.grow();
        }
    }

    /// Doubles the table by splitting each bin in two, preserving order.
    fn grow(&mut self) {
        let half = self.bins.len();
        let mut upper = Vec::with_capacity(half);
        for (at, bin) in self.bins.iter_mut().enumerate() {
            let belongs_here = |key: &usize| bin_of(self.keys, *key, half * 2) == at;
            let was_tree = matches!(bin, Bin::Tree(_));
            let (low, high): (Vec<_>, Vec<_>) = bin.order().into_iter().partition(belongs_here);
            match (low.is_empty(), high.is_empty()) {
                (_, true) if was_tree && low.len() > UNTREEIFY_THRESHOLD => upper.push(Bin::default()),
                (true, _) if was_tree && high.len() > UNTREEIFY_THRESHOLD => upper.push(mem::take(bin)),
                _ => {
                    *bin = Bin::split_off(self.keys, low, was_tree);
                    upper.push(Bin::split_off(self.keys, high, was_tree));
                }
            }
        }
        self.bins.append(&mut upper);
    }
}

fn bin_of(keys: &[Key], key: usize, bins: usize) -> usize {
    let hash = keys.get(key).map_or(0, |key| key.hash.cast_unsigned());
    usize::try_from(hash).unwrap_or(0) & (bins - 1)
}

enum Bin {
    /// Key indexes in iteration order.
    List(Vec<usize>),
    Tree(Tree),
}

impl Default for Bin {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl Bin {
    fn tree(keys: &[Key], list: Vec<usize>) -> Self {
        Self::Tree(Tree::of(keys, list))
    }

    fn split_off(keys: &[Key], list: Vec<usize>, was_tree: bool) -> Self {
        if was_tree && list.len() > UNTREEIFY_THRESHOLD { Self::tree(keys, list) } else { Self::List(list) }
    }

    fn order(&self) -> Vec<usize> {
        match self {
            Self::List(list) => list.clone(),
            Self::Tree(tree) => tree.order(),
        }
    }

    fn into_order(self) -> Vec<usize> {
        match self {
            Self::List(list) => list,
            tree @ Self::Tree(_) => tree.order(),
        }
    }
}

const LEFT: usize = 0;
const RIGHT: usize = 1;

/// A red-black tree, with a doubly linked list of its nodes in iteration order.
///
/// Adversarial keys can all land in one tree, so moving the root to the front must take constant time.
struct Tree {
    nodes: Vec<Node>,
    root: usize,
    first: usize,
}

/// A tree node. Links are indexes into `Tree::nodes`, or [`NONE`].
#[derive(Clone, Copy)]
struct Node {
    key: usize,
    parent: usize,
    children: [usize; 2],
    is_red: bool,
    previous: usize,
    next: usize,
}

const NONE: usize = usize::MAX;

/// The placeholder that a lookup of [`NONE`] returns.
const ABSENT: Node = Node { key: NONE, parent: NONE, children: [NONE; 2], is_red: false, previous: NONE, next: NONE };

impl Tree {
    fn of(keys: &[Key], list: Vec<usize>) -> Self {
        let mut tree = Self { nodes: Vec::with_capacity(list.len()), root: NONE, first: NONE };
        for key in list {
            let last = tree.nodes.len().checked_sub(1).unwrap_or(NONE);
            tree.insert(keys, key);
            tree.link(last, tree.nodes.len() - 1);
        }
        tree.move_root_to_front();
        tree
    }

    fn put(&mut self, keys: &[Key], key: usize) {
        let parent = self.insert(keys, key);
        self.link(parent, self.nodes.len() - 1);
        self.move_root_to_front();
    }

    fn move_root_to_front(&mut self) {
        let root = self.root;
        let Node { previous, next, .. } = self.node(root);
        self.set_next(previous, next);
        self.link(NONE, root);
    }

    /// Returns the keys in iteration order.
    fn order(&self) -> Vec<usize> {
        let some = |at: usize| self.nodes.get(at);
        std::iter::successors(some(self.first), |node| some(node.next)).map(|node| node.key).collect()
    }

    /// Links `node` into the iteration order after `previous`, or at the front if `previous` is [`NONE`].
    fn link(&mut self, previous: usize, node: usize) {
        let next = if previous == NONE { self.first } else { self.node(previous).next };
        self.set_next(previous, node);
        self.set_next(node, next);
    }

    fn set_next(&mut self, at: usize, next: usize) {
        match self.nodes.get_mut(at) {
            Some(node) => node.next = next,
            None => self.first = next,
        }
        if let Some(node) = self.nodes.get_mut(next) {
            node.previous = at;
        }
    }

    /// Inserts the key into the tree and returns the parent that it had before rebalancing.
    fn insert(&mut self, keys: &[Key], key: usize) -> usize {
        let (mut parent, mut side, mut at) = (NONE, LEFT, self.root);
        while at != NONE {
            (parent, side) = (at, LEFT);
            if keys.get(key).cmp(&keys.get(self.node(at).key)) == Ordering::Greater {
                side = RIGHT;
            }
            at = self.child(parent, side);
        }
        let new = self.nodes.len();
        self.nodes.push(Node { key, parent, is_red: true, ..ABSENT });
        if parent == NONE {
            self.root = new;
        } else {
            self.set_child(parent, side, new);
        }
        self.balance(new);
        parent
    }

    fn balance(&mut self, new: usize) {
        let mut at = new;
        loop {
            let parent = self.node(at).parent;
            let grandparent = self.node(parent).parent;
            if parent == NONE {
                return self.set_red(at, false);
            }
            if !self.node(parent).is_red || grandparent == NONE {
                return;
            }
            let side = self.side_of(parent, grandparent);
            let uncle = self.child(grandparent, 1 - side);
            if self.node(uncle).is_red {
                self.set_red(uncle, false);
                self.set_red(parent, false);
                self.set_red(grandparent, true);
                at = grandparent;
                continue;
            }
            if self.side_of(at, parent) != side {
                self.rotate(parent, side);
                at = parent;
            }
            self.set_red(self.node(at).parent, false);
            self.set_red(grandparent, true);
            self.rotate(grandparent, 1 - side);
        }
    }

    /// Rotates `node` down towards `side`, so that its child on the other side takes its place.
    fn rotate(&mut self, node: usize, side: usize) {
        let up = self.child(node, 1 - side);
        let parent = self.node(node).parent;
        let inner = self.child(up, side);
        self.set_child(node, 1 - side, inner);
        if parent == NONE {
            self.root = up;
            self.set_red(up, false);
            self.set_parent(up, NONE);
        } else {
            self.set_child(parent, self.side_of(node, parent), up);
        }
        self.set_child(up, side, node);
    }

    fn node(&self, at: usize) -> Node {
        self.nodes.get(at).copied().unwrap_or(ABSENT)
    }

    fn child(&self, at: usize, side: usize) -> usize {
        self.node(at).children.get(side).copied().unwrap_or(NONE)
    }

    fn side_of(&self, child: usize, parent: usize) -> usize {
        if self.child(parent, LEFT) == child { LEFT } else { RIGHT }
    }

    fn set_child(&mut self, at: usize, side: usize, child: usize) {
        if let Some(place) = self.nodes.get_mut(at).and_then(|node| node.children.get_mut(side)) {
            *place = child;
        }
        self.set_parent(child, at);
    }

    fn set_parent(&mut self, at: usize, parent: usize) {
        if let Some(node) = self.nodes.get_mut(at) {
            node.parent = parent;
        }
    }

    fn set_red(&mut self, at: usize, is_red: bool) {
        if let Some(node) = self.nodes.get_mut(at) {
            node.is_red = is_red;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Computes the order described in the module documentation with a plain list and linear searches.
    fn reference_order(keys: &[Key], treeified: usize) -> Vec<usize> {
        let mut tree = Tree { nodes: Vec::new(), root: NONE, first: NONE };
        let mut order = Vec::new();
        for key in 0..keys.len() {
            let parent = tree.insert(keys, key);
            let parent_position = order.iter().position(|node| *node == parent).filter(|_| key >= treeified);
            order.insert(parent_position.map_or(order.len(), |at| at + 1), key);
            if key + 1 >= treeified {
                order.retain(|node| *node != tree.root);
                order.insert(0, tree.root);
            }
        }
        order
    }

    proptest! {
        #[test]
        fn root_is_first_and_new_key_follows_parent(numbers in proptest::collection::vec(any::<i16>(), 9..200)) {
            let keys: Vec<Key> = numbers.into_iter().map(Key::from_number).collect();
            let mut tree = Tree::of(&keys, (0..9).collect());
            for key in 9..keys.len() {
                tree.put(&keys, key);
            }
            prop_assert_eq!(tree.order(), reference_order(&keys, 9));
        }
    }
}
