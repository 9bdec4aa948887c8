use super::{Graph, GraphSearch};
use crate::{Metric, Point};

/// Points in 20 clusters, with a number of dimensions that fills no whole register.
fn points(count: u32) -> Vec<Vec<u8>> {
    let noise =
        |seed: u32| (seed.wrapping_mul(0x9e37_79b9).rotate_left(13).wrapping_mul(0x85eb_ca6b) >> 16) as f32 / 65536.0;
    let point = |row: u32| {
        let mut bytes = Vec::new();
        let element = |at: u32| noise(row % 20 * 100 + at) - 0.5 + noise(5000 + row * 100 + at) / 2.0;
        Point::write(&Vec::from_iter((0..35).map(element)), &mut bytes);
        bytes
    };
    (0..count).map(point).collect()
}

#[test]
fn distances_of_many_points_have_the_bits_of_single_ones() {
    let all = points(21);
    let all = Vec::from_iter(all.iter().map(|bytes| Point::of_bytes(bytes)));
    for metric in [Metric::L1, Metric::L2, Metric::Cosine, Metric::Product, Metric::NegativeProduct] {
        let single = Vec::from_iter(all.iter().map(|point| metric.distance(all[3], *point).unwrap()));
        assert_eq!(metric.distances(&all, all[3]).unwrap(), single);
    }
}

#[test]
fn a_search_finds_nearly_all_of_the_nearest_wanted_rows() {
    let all = points(620);
    let point = |row: u32| Point::of_bytes(&all[row as usize]);
    let rows = Vec::from_iter(20..620);
    let graph = |rows| Graph::new(Graph::build(rows, point, Metric::Cosine), point, Metric::Cosine);
    let graphs = Vec::from_iter(rows.chunks(200).map(graph));

    let mut hits = 0;
    for query in (0..20).map(point) {
        let is_wanted = |row: u32| !row.is_multiple_of(3);
        let mut exact = Vec::from_iter(rows.iter().copied().filter(|row| is_wanted(*row)));
        exact.sort_by_cached_key(|row| Metric::Cosine.distance(point(*row), query).unwrap().to_bits());

        let mut search = GraphSearch::new(query, 10, 20);
        let found = Vec::from_iter(graphs.iter().flat_map(|graph| graph.search(&mut search, &is_wanted).unwrap()));
        assert!((10..30).contains(&found.len()) && found.iter().all(|row| is_wanted(*row)));
        hits += exact[..10].iter().filter(|row| found.contains(row)).count();
    }
    assert!(hits >= 190, "{hits} of 200");
}

#[test]
fn a_graph_with_too_few_rows_gives_no_result() {
    let all = points(3);
    let point = |row: u32| Point::of_bytes(&all[row as usize]);
    for count in 0..=3 {
        let rows = Vec::from_iter(0..count);
        let graph = Graph::new(Graph::build(&rows, point, Metric::L2), point, Metric::L2);
        let found = graph.search(&mut GraphSearch::new(point(0), 2, 10), &|_| true);
        assert_eq!(found.map(|rows| rows.len()), (count >= 2).then_some(2));
    }
}
