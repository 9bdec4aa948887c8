//! Maintains the nodes that node 0 reaches in differential dataflow: `reachable EDGES < CHANGES`.
//!
//! Each input line has a source, a target, and 1 or -1. The first EDGES lines are one step, and each later line is a step
//! of its own. Prints one line for each step: its seconds, and the number of nodes that are reachable after it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use anyhow::{Context, bail};
use differential_dataflow::input::InputSession;
use differential_dataflow::operators::Iterate;
use timely::dataflow::operators::probe::Handle;

type Edge = (i64, i64);

fn main() -> anyhow::Result<()> {
    let first_edges: usize = std::env::args().nth(1).context("missing number of edges")?.parse()?;
    let changes = std::io::stdin().lines().map(|line| parse(&line?)).collect::<anyhow::Result<Vec<_>>>()?;

    timely::execute_directly(move |worker| {
        let mut roots = InputSession::<u64, i64, isize>::new();
        let mut edges = InputSession::<u64, Edge, isize>::new();
        let probe = Handle::new();
        let nodes = Rc::new(Cell::new(0));

        worker.dataflow::<u64, _, _>(|scope| {
            let roots = roots.to_collection(scope);
            let edges = edges.to_collection(scope).arrange_by_key();
            let reachable = roots.clone().iterate(|scope, reached| {
                let targets = reached.map(|node| (node, ())).join_core(edges.enter(scope), |_, _, target| Some(*target));
                targets.concat(roots.enter(scope)).distinct()
            });
            let nodes = Rc::clone(&nodes);
            reachable.inspect(move |(_, _, weight)| nodes.set(nodes.get() + *weight)).probe_with(&probe);
        });
        roots.insert(0);
        drop(roots);

        let (graph, later) = changes.split_at(first_edges);
        for (time, step) in (1..).zip([graph].into_iter().chain(later.chunks(1))) {
            let begin = Instant::now();
            step.iter().for_each(|(edge, weight)| edges.update(*edge, *weight));
            edges.advance_to(time);
            edges.flush();
            worker.step_while(|| probe.less_than(&time));
            println!("{:.7} {}", begin.elapsed().as_secs_f64(), nodes.get());
        }
    });
    Ok(())
}

fn parse(line: &str) -> anyhow::Result<(Edge, isize)> {
    let [source, target, weight] = line.split(' ').collect::<Vec<_>>()[..] else {
        bail!("line {line:?} does not have three numbers");
    };
    Ok(((source.parse()?, target.parse()?), weight.parse()?))
}
