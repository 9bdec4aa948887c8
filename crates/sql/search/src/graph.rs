//! [`Graph`], which finds nearly all of the nearest points without measuring the distance to each. It is a hierarchical
//! navigable small world (HNSW; Malkov and Yashunin, 2016).
//!
//! Each point is a *node* with links to near ones. A search follows the links towards the query, and keeps the best nodes that
//! it has seen; their number is its *breadth*. Layer 0 has all nodes, layer 1 every sixteenth, and so on. The search begins
//! in the top layer, whose links are the longest.
//!
//! A table has many graphs, and most have few of the nearest points. They therefore share the breadth of a [`GraphSearch`].
//!
//! A graph is built once and never changed, so it is one list of numbers: the count of the nodes, the row of each, and then
//! the links of each layer. It has no copy of the points.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::{Metric, Point};

/// The links that a new node gets. It can gain as many again from later nodes.
const NEW_LINKS: usize = 16;
const LINKS_MAX: usize = 2 * NEW_LINKS;
const BUILD_BREADTH: usize = 64;
/// Each layer has the nodes of the one below whose number has this many more zero bits at its end.
const LAYER_BITS: usize = 4;
/// A search keeps this fraction of its breadth in each graph, also if other graphs have nearer points.
const OWN_BREADTH_DIVISOR: usize = 6;
const NO_LINK: u32 = u32::MAX;

/// `N` has the numbers, and `points` returns the point in a row.
pub struct Graph<N, P> {
    numbers: N,
    points: P,
    metric: Metric,
}

/// One search for the `count` points that are nearest to a query, in several graphs.
pub struct GraphSearch<'q> {
    query: Point<'q>,
    count: usize,
    breadth: usize,
    /// Up to `breadth` distances from the graphs so far, ascending.
    best: Vec<i32>,
}

/// Which nodes the search of a layer keeps: the best `min`, and up to `max` of those within the distance `bound`.
#[derive(Clone, Copy)]
struct Breadth {
    min: usize,
    max: usize,
    bound: i32,
}

/// Sorts by its distance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Near {
    /// The bits of a float, in the order of floats.
    distance: i32,
    node: u32,
}

impl<'q> GraphSearch<'q> {
    pub fn new(query: Point<'q>, count: usize, breadth: usize) -> Self {
        Self { query, count, breadth: breadth.max(count).max(1), best: Vec::new() }
    }

    pub fn breadth(&self) -> usize {
        self.breadth
    }

    /// The distance of the last of the best `count` points, if there are as many.
    fn bound(&self, count: usize) -> i32 {
        self.best.get(count.saturating_sub(1)).copied().unwrap_or(i32::MAX)
    }
}

impl Breadth {
    fn of(count: usize) -> Self {
        Self { min: count, max: count, bound: i32::MAX }
    }

    /// Whether a node at this `distance` is dropped if `better` others are kept.
    fn excludes(self, distance: i32, better: usize) -> bool {
        better >= if distance > self.bound { self.min } else { self.max }
    }
}

impl<'p, P: Fn(u32) -> Point<'p>> Graph<Vec<u32>, P> {
    /// Returns the numbers of a graph for these rows, whose points must have the same dimensions.
    pub fn build(rows: &[u32], points: P, metric: Metric) -> Vec<u32> {
        let mut graph = Self { numbers: [&[rows.len() as u32], rows].concat(), points, metric };
        graph.numbers.resize(graph.start_of(layer_count(rows.len())), NO_LINK);
        (1..rows.len() as u32).for_each(|node| graph.insert(node));
        graph.numbers
    }

    fn insert(&mut self, node: u32) {
        let point = self.point(node);
        let mut nearest = vec![self.near(0, point)];
        for layer in (0..layer_count(self.node_count())).rev() {
            let is_in_layer = node.trailing_zeros() as usize >= layer * LAYER_BITS;
            let breadth = Breadth::of(if is_in_layer { BUILD_BREADTH } else { 1 });
            nearest = self.search_layer(layer, point, &nearest, breadth, &|_| true);
            if is_in_layer {
                let chosen = self.diverse(&nearest, NEW_LINKS);
                self.set_links(layer, node, &chosen);
                chosen.into_iter().for_each(|other| self.link(layer, other, node));
            }
        }
    }

    fn link(&mut self, layer: usize, from: u32, to: u32) {
        let mut links = Vec::from_iter(self.links(layer, from).chain([to]));
        if links.len() > LINKS_MAX {
            let mut all = Vec::from_iter(links.iter().map(|node| self.near(*node, self.point(from))));
            all.sort_unstable();
            links = self.diverse(&all, LINKS_MAX);
        }
        self.set_links(layer, from, &links);
    }

    /// Omits each of the `sorted` nodes that is nearer to a chosen one, so that the links lead in different directions.
    fn diverse(&self, sorted: &[Near], count_max: usize) -> Vec<u32> {
        let mut chosen = Vec::new();
        for Near { distance, node } in sorted {
            let is_covered = |other: &u32| self.near(*other, self.point(*node)).distance <= *distance;
            if chosen.len() < count_max && !chosen.iter().any(is_covered) {
                chosen.push(*node);
            }
        }
        chosen
    }

    fn set_links(&mut self, layer: usize, node: u32, links: &[u32]) {
        let start = self.start_of_links(layer, node);
        self.numbers[start..start + LINKS_MAX].fill(NO_LINK);
        self.numbers[start..start + links.len()].copy_from_slice(links);
    }
}

impl<'p, N: AsRef<[u32]>, P: Fn(u32) -> Point<'p>> Graph<N, P> {
    /// `numbers` is a result of [`Graph::build`] for the same points and metric.
    pub fn new(numbers: N, points: P, metric: Metric) -> Self {
        Self { numbers, points, metric }
    }

    /// The wanted rows that are among the nearest of `search` so far, the nearest first. `None` if the links lead to fewer
    /// wanted rows than the search needs.
    pub fn search(&self, search: &mut GraphSearch<'_>, is_wanted: &dyn Fn(u32) -> bool) -> Option<Vec<u32>> {
        let query = search.query;
        if self.node_count() == 0 || self.point(0).dimensions() != query.dimensions() {
            return None;
        }

        let mut nearest = vec![self.near(0, query)];
        for layer in (1..layer_count(self.node_count())).rev() {
            nearest = self.search_layer(layer, query, &nearest, Breadth::of(1), &|_| true);
        }
        let max = search.breadth;
        let breadth = Breadth { min: max.div_ceil(OWN_BREADTH_DIVISOR), max, bound: search.bound(max) };
        let found = self.search_layer(0, query, &nearest, breadth, &|node| is_wanted(self.row(node)));
        if found.len() < if search.best.len() < max { search.count } else { breadth.min } {
            return None;
        }

        search.best.extend(found.iter().map(|near| near.distance));
        search.best.sort_unstable();
        search.best.truncate(max);
        let bound = search.bound(search.count);
        Some(found.iter().take_while(|near| near.distance <= bound).map(|near| self.row(near.node)).collect())
    }

    /// The search also passes through the nodes that are not wanted.
    fn search_layer(
        &self,
        layer: usize,
        query: Point<'_>,
        starts: &[Near],
        breadth: Breadth,
        is_wanted: &dyn Fn(u32) -> bool,
    ) -> Vec<Near> {
        let mut seen = vec![0_u64; (self.node_count() >> (layer * LAYER_BITS)) / 64 + 1];
        let mut is_new = |node: u32| {
            let at = node as usize >> (layer * LAYER_BITS);
            let before = seen[at / 64];
            seen[at / 64] |= 1 << (at % 64);
            before != seen[at / 64]
        };

        let mut ahead = BinaryHeap::from_iter(starts.iter().filter(|start| is_new(start.node)).copied().map(Reverse));
        let mut best = BinaryHeap::from_iter(starts.iter().copied().filter(|start| is_wanted(start.node)));
        let is_too_far = |best: &BinaryHeap<Near>, near: Near| {
            breadth.excludes(near.distance, best.len()) && best.peek() < Some(&near)
        };
        let mut new = Vec::with_capacity(LINKS_MAX);
        while let Some(Reverse(next)) = ahead.pop().filter(|Reverse(next)| !is_too_far(&best, *next)) {
            // The time is mostly that of waiting for memory. The processor overlaps the reads of a short loop.
            new.extend(self.links(layer, next.node).filter(|node| is_new(*node)).map(|node| (node, self.point(node))));
            new.iter().for_each(|(_, point)| point.touch());
            for (node, point) in new.drain(..) {
                let near = self.near_point(node, point, query);
                if !is_too_far(&best, near) {
                    ahead.push(Reverse(near));
                    best.extend(is_wanted(node).then_some(near));
                    while best.peek().is_some_and(|worst| breadth.excludes(worst.distance, best.len() - 1)) {
                        best.pop();
                    }
                }
            }
        }
        best.into_sorted_vec()
    }

    fn near(&self, node: u32, to: Point<'_>) -> Near {
        self.near_point(node, self.point(node), to)
    }

    fn near_point(&self, node: u32, point: Point<'_>, to: Point<'_>) -> Near {
        let bits = self.metric.estimate(point, to).to_bits() as i32;
        Near { distance: if bits < 0 { bits ^ i32::MAX } else { bits }, node }
    }

    fn links(&self, layer: usize, node: u32) -> impl Iterator<Item = u32> {
        let all = &self.numbers.as_ref()[self.start_of_links(layer, node)..][..LINKS_MAX];
        all.iter().copied().take_while(|link| *link != NO_LINK)
    }

    fn point(&self, node: u32) -> Point<'p> {
        (self.points)(self.row(node))
    }

    fn row(&self, node: u32) -> u32 {
        self.numbers.as_ref()[1 + node as usize]
    }

    fn node_count(&self) -> usize {
        self.numbers.as_ref()[0] as usize
    }

    fn start_of_links(&self, layer: usize, node: u32) -> usize {
        self.start_of(layer) + (node as usize >> (layer * LAYER_BITS)) * LINKS_MAX
    }

    fn start_of(&self, layer: usize) -> usize {
        let nodes = self.node_count();
        1 + nodes + LINKS_MAX * (0..layer).map(|below| nodes.div_ceil(1 << (below * LAYER_BITS))).sum::<usize>()
    }
}

fn layer_count(nodes: usize) -> usize {
    nodes.max(1).ilog2() as usize / LAYER_BITS + 1
}
