//! `Dataflow`, which keeps the result of one query up to date: it holds the operators of the query, and runs them.
//!
//! # The problem
//!
//! Running a query again after each write would cost as much as its whole input. A dataflow instead gets only the rows
//! that have changed, and returns only the changes of the result. The view that owns it calls `step` for each batch of
//! input, and `commit_into` for each checkpoint.
//!
//! # Terms
//!
//! - A change is a batch of rows with *weights*: +1 inserts a row, and -1 retracts it. An update is both.
//! - A *node* is an operator with its place in the graph. The nodes are in a list, each after its inputs.
//! - The *times* of a step are the clock of the log and the watermarks of the tables. A *watermark* is the time before
//!   which a table expects no more rows.
//! - The *backlog* is work that a step has left for the next one in order to limit its memory. It is input that an
//!   operator has deferred (`deferred_input.rs`), or rows and keys whose time has come.
//!
//! # One step
//!
//! 1. Each node in turn computes its change from the changes of its inputs, and updates its state. A node without
//!    changed input is skipped, unless it follows the times.
//! 2. Rows over which an expression fails are taken out, and reported as failures (`dataflow/failing_rows.rs`).
//! 3. A recursive query iterates until it no longer changes (`dataflow/run_recursive_term.rs`).
//! 4. A node whose keys have a watermark deletes the state of closed windows.
//! 5. If a node is left with a backlog, all later nodes get the previous watermarks, because that node still has rows
//!    from before the new ones. The caller takes further steps until `has_backlog` is false.
//!
//! For example, in `SELECT shop, sum(cents) FROM orders GROUP BY shop`, the shop 7 has the sum 100. The input
//! `+(7, 30)` changes that one group, and the step returns `-(7, 100)` and `+(7, 130)`.
//!
//! A step that fails leaves some operators changed and others not. The dataflow then refuses further steps and commits,
//! and must be compiled again from its committed state.
//!
//! A *source* is the node through which the changes of a table enter. It is *keyed* if it gets only the new row of each
//! key, and so stores the previous one. The `StateLayout` is stored with the state, and has a *fingerprint*, a hash of
//! what the operators compute. State with another fingerprint is refused. A *barrier* is the node above a row policy.
//! It cancels the rows that are added and removed in one step, so that no later expression sees a hidden row.

mod affected_result;
mod failing_rows;
mod run_recursive_term;
mod state_growth;
mod stateless;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{LogicalPlan, TableScan};
use daybook_kv::{KvTable, TablesBatch};
use hashbrown::HashMap;

use crate::codec::RowCodec;
use crate::compile::unique_keys::unique_keys;
use crate::compile::{CompiledOperators, Node, NodeOperator, compile_plan};
use crate::deferred_input::{DeferredInput, OutputLimit, Piece, deferring_nodes};
use crate::join_order::with_join_order;
use crate::lineage::Digest;
use crate::operator::StepContext;
use crate::operator::source::SourceKind;
use crate::state::{OperatorState, Size};
use crate::state_layout::StateLayout;
use crate::work_meter::{MeasuredWork, Work, WorkMeter};
use crate::{
    CompileError, DataflowError, Failure, Growth, Input, Source, SourceId, StateTables, Times, ZBatch, step_memory,
};

/// The table and the key of the [`StateLayout`].
const ABOUT: &str = "dataflow";
const PLAN: &[u8] = b"plan";

/// A query that is kept up to date.
pub struct Dataflow {
    schema: SchemaRef,
    codec: RowCodec,
    nodes: Vec<RunningNode>,
    root: usize,
    unique_keys: Vec<Vec<usize>>,
    about: Option<KvTable>,
    operator_tables: Vec<KvTable>,
    layout: StateLayout,
    /// The fingerprint that it would have with the written order of joins. See [`Self::fingerprint`].
    meaning: Digest,
    times: Times,
    /// The present clock, with the watermarks of the last step that has left no backlog.
    completed_times: Times,
    has_backlog: bool,
    deferred: DeferredInput,
    output_bytes_max: usize,
    memory_bytes_max: usize,
    /// A step was done, in this process or before the state was committed.
    started: bool,
    /// The layout is committed, which also records `started`.
    layout_committed: bool,
    /// There was no step since the last commit.
    committed: bool,
    failed: bool,
    /// The changes that the last step has made to the set of failing rows.
    failures: Vec<Failure>,
}

struct RunningNode {
    node: Node,
    /// An empty batch per input, used when that input is unchanged.
    nothing: Vec<ZBatch>,
    may_defer: bool,
    /// Whether its input is events in the order of their streams. If its rows are *final*, which means that they may
    /// never be retracted, they rely on that order.
    reads_ordered_events: bool,
    /// The deferred input that it processes in this step.
    resumed: Option<Piece>,
    failed_rows: failing_rows::FailedRows,
    rows_in: u64,
    rows_out: u64,
    meter: Option<WorkMeter>,
}

/// An operator's description and row counts, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorStatus {
    /// Identifies it in its dataflow. An operator that several others read is listed once for each of them.
    pub node: usize,
    /// 0 for the operator that produces the result.
    pub depth: usize,
    pub name: &'static str,
    pub detail: String,
    /// Since this dataflow was compiled.
    pub rows_in: u64,
    pub rows_out: u64,
    /// State rows in memory and their approximate size. State that is only on disk is not counted.
    pub state_rows: u64,
    pub state_bytes: u64,
    pub growth: Growth,
    /// Which rows of its output are final. Empty if any row can change.
    pub finality: String,
}

/// Compiles `plan`, which must come from [`crate::optimize_for_maintenance`]. Resumes from committed state if there is
/// any.
pub fn compile(
    plan: &LogicalPlan,
    session: &SessionState,
    sources: &dyn Fn(&TableScan) -> Option<Source>,
    state: StateTables,
) -> Result<Dataflow, CompileError> {
    let about = state.tables.as_ref().map(|tables| tables.table(ABOUT)).transpose()?;
    let kept = about.as_ref().map(|about| about.get(PLAN)).transpose()?.flatten();
    let stored = kept.map(StateLayout::decode).transpose()?;

    let table_numbers = stored.as_ref().map_or(&[][..], |stored| &stored.table_numbers);
    let ordered = with_join_order(plan, &state.join_order)?;
    let CompiledOperators { mut nodes, root, mut layout, tables } =
        compile_plan(ordered.as_ref().unwrap_or(plan), session, sources, &state, table_numbers)?;

    // If another order of joins was chosen, the written plan is compiled too, only in memory. Readers of the result get
    // its key and its fingerprint (`meaning`), so that they do not depend on that choice.
    let mut meaning = layout.fingerprint;
    if ordered.is_some() {
        let in_memory = StateTables { tables: None, join_order: Vec::new(), ..state.clone() };
        let written = compile_plan(plan, session, sources, &in_memory, &[])?;
        nodes[root].key.clone_from(&written.nodes[written.root].key);
        meaning = written.layout.fingerprint;
        layout.fingerprint = Digest::new("ordered", [layout.fingerprint, meaning]);
    }
    if stored.as_ref().is_some_and(|stored| *stored != layout) {
        return Err(CompileError::StateOfAnotherPlan);
    }

    let deferred = match &about {
        Some(about) => DeferredInput::load(about, &nodes)?.ok_or(CompileError::StateOfAnotherPlan)?,
        None => DeferredInput::default(),
    };

    let schema = Arc::clone(plan.schema().inner());
    let codec = RowCodec::of_schema(&schema)
        .map_err(|_| CompileError::unsupported("the result", "rows of its types can't be compared"))?;
    Ok(Dataflow {
        schema,
        codec,
        nodes: running(nodes),
        root,
        unique_keys: unique_keys(plan, sources),
        about,
        operator_tables: tables,
        layout,
        meaning,
        times: Times::default(),
        completed_times: Times::default(),
        has_backlog: !deferred.is_empty(),
        deferred,
        output_bytes_max: usize::MAX,
        memory_bytes_max: state.memory_bytes_max,
        started: stored.is_some(),
        layout_committed: stored.is_some(),
        committed: false,
        failed: false,
        failures: Vec::new(),
    })
}

fn running(mut nodes: Vec<Node>) -> Vec<RunningNode> {
    let may_defer = deferring_nodes(&mut nodes);
    let schemas = nodes.iter().map(|node| Arc::clone(&node.schema)).collect::<Vec<_>>();
    let has_stream_order = Vec::from_iter(nodes.iter().map(|node| node.finality.has_stream_order()));
    let start = |(node, may_defer): (Node, bool)| {
        let nothing = node.inputs.iter().map(|input| ZBatch::empty(Arc::clone(&schemas[*input]))).collect();
        let reads_ordered_events = node.inputs.iter().any(|input| has_stream_order[*input]);
        let failed_rows = Vec::new();
        RunningNode {
            node,
            nothing,
            may_defer,
            reads_ordered_events,
            resumed: None,
            failed_rows,
            rows_in: 0,
            rows_out: 0,
            meter: None,
        }
    };
    nodes.into_iter().zip(may_defer).map(start).collect()
}

impl Dataflow {
    pub fn schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.schema)
    }

    /// Columns that identify a row of the result, where that is known: no two rows have the same values in them. Empty: there is
    /// one row at most.
    pub fn key(&self) -> Option<Vec<usize>> {
        self.nodes[self.root].node.key.clone()
    }

    /// All sets of columns that are known to identify a row of the result, beginning with the most natural one.
    pub fn unique_keys(&self) -> Vec<Vec<usize>> {
        self.unique_keys.iter().cloned().chain(self.key()).collect()
    }

    /// The tables that have its stored state. After they are emptied, a new dataflow starts without state.
    pub fn tables(&self) -> impl Iterator<Item = &KvTable> {
        self.operator_tables.iter().chain(&self.about)
    }

    /// Identifies the meaning and the encoding of the state and the result. Equal fingerprints have interchangeable state.
    pub fn fingerprint(&self) -> u128 {
        self.layout.fingerprint.0
    }

    /// Like [`Self::fingerprint`], but the same for each chosen order of joins. It identifies the result, and not the state.
    pub fn meaning(&self) -> u128 {
        self.meaning.0
    }

    /// The times of the next step. Raise a watermark only for the step that has the last rows before it.
    pub fn times_mut(&mut self) -> &mut Times {
        &mut self.times
    }

    /// The earliest value of the clock at which the result can change without input; `i64::MAX` if no row waits for one.
    /// `None` if the query does not use the clock.
    pub fn due_us(&self) -> Option<i64> {
        let due_us = |running: &RunningNode| match &running.node.operator {
            NodeOperator::Source(_) => None,
            NodeOperator::Other(operator) => operator.due_us(),
        };
        self.nodes.iter().filter_map(due_us).min()
    }

    /// Whether the last step has done only a part of the work that is due at its times, in order to limit its memory.
    /// The result is then incomplete. Take further steps until this is false.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Makes each operator defer the rest of its input once its output in a step has about this size.
    pub fn limit_output(&mut self, bytes_max: usize) {
        self.output_bytes_max = bytes_max;
    }

    /// Makes later steps count the time of each operator in `meter`.
    pub fn measure_with(&mut self, meter: &WorkMeter) {
        self.nodes.iter_mut().for_each(|running| running.meter = Some(meter.clone()));
    }

    /// Whether the backlog includes input that an operator has deferred. The next step must then have no new input.
    pub fn has_deferred_input(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Applies all `inputs` together and returns the change to the result. The change is consolidated: no row appears
    /// with both signs. The first step of a dataflow without state also returns the query's result for empty inputs.
    pub fn step(&mut self, inputs: Vec<(SourceId, Input)>) -> Result<ZBatch, DataflowError> {
        if self.failed {
            return Err(DataflowError::Poisoned);
        }
        // Committed state can be evicted from memory.
        if std::mem::take(&mut self.committed) && self.size().bytes > self.memory_bytes_max {
            self.evict();
        }
        // A step that fails leaves some operators changed and some not.
        self.failed = true;
        let change = self.run(inputs)?.consolidate(&self.codec)?;
        self.started = true;
        self.failed = false;
        Ok(change)
    }

    /// How the last step changed the set of failing rows, which the result lacks. The batch query fails exactly if the
    /// weights of all steps have a positive sum.
    pub fn take_failures(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.failures)
    }

    /// The keyed changes of the last step that had no effect, because their key has a later timestamp in another partition.
    pub fn outranked(&self) -> impl Iterator<Item = (SourceId, &crate::KeyedChange)> {
        let sources = self.nodes.iter().filter_map(|running| match &running.node.operator {
            NodeOperator::Source(source) => Some(&**source),
            NodeOperator::Other(_) => None,
        });
        sources.flat_map(|source| source.outranked.iter().map(|change| (source.id, change)))
    }

    fn run(&mut self, inputs: Vec<(SourceId, Input)>) -> Result<ZBatch, DataflowError> {
        self.completed_times.clock_us = self.times.clock_us;
        self.has_backlog = false;
        let mut context =
            StepContext { first: !self.started, is_iteration: false, times: &self.times, limit: OutputLimit::NONE };
        let mut given: HashMap<SourceId, Vec<Input>> = HashMap::new();
        for (source, input) in inputs {
            // A source named in the query text is absent from the plan if the result does not depend on it. Its input
            // is then ignored.
            given.entry(source).or_default().push(input);
        }
        let mut changes: Vec<Option<ZBatch>> = Vec::with_capacity(self.nodes.len());
        self.failures.clear();
        self.nodes.iter_mut().for_each(RunningNode::forget_records);

        // The nodes before a resumed one do not run. So another step must follow, in which all nodes get the new times.
        if let Some((at, piece)) = self.deferred.pop() {
            assert!(given.is_empty(), "a step has new input before the deferred input is processed");
            self.nodes[at].resumed = Some(piece);
            changes.resize(at, None);
            self.has_backlog = true;
            context.times = &self.completed_times;
        }

        let first_node = changes.len();
        for at in first_node..self.nodes.len() {
            let _measured = self.nodes[at].measure(at);
            if self.nodes[at].may_defer {
                context.limit.bytes_max = self.output_bytes_max;
            }
            let mut change = self.nodes[at].step(&changes, &mut given, &mut context)?;
            let deferred = std::mem::replace(&mut context.limit, OutputLimit::NONE).deferred;
            if !deferred.is_empty() {
                self.deferred.push(at, deferred);
                self.has_backlog = true;
                context.times = &self.completed_times;
            }

            if change.is_some() {
                change =
                    run_recursive_term::iterate(&mut self.nodes[..=at], &changes, &mut context, &mut self.failures)?
                        .or(change);
            }

            let running = &mut self.nodes[at];
            if let (Some(closing), NodeOperator::Other(operator)) =
                (&mut running.node.closing, &mut running.node.operator)
            {
                closing.step(operator.states_mut(), context.times)?;
            }
            changes.push(change.filter(|change| !change.is_empty()));

            // The rows that this node still holds are before the new watermarks, so later nodes must not use those yet.
            if self.nodes[at].has_backlog() {
                self.has_backlog = true;
                context.times = &self.completed_times;
            }
        }

        self.failures.extend(failing_rows::collect(&mut self.nodes, &changes, &mut context)?);
        self.nodes[first_node].resumed = None;
        if !self.has_backlog && self.completed_times != self.times {
            self.completed_times = self.times.clone();
        }

        let Some(change) = changes.swap_remove(self.root) else { return Ok(ZBatch::empty(self.schema())) };
        Ok(change.with_schema(&self.schema)?)
    }

    /// Forgets the oldest deleted keys of a partition of a keyed source, while `is_final` accepts their offset and timestamp.
    /// Any later change of such a key is applied.
    pub fn forget_deletions(
        &mut self,
        id: SourceId,
        partition: i32,
        is_final: &dyn Fn(i64, i64) -> bool,
    ) -> Result<(), DataflowError> {
        for running in &mut self.nodes {
            if let NodeOperator::Source(source) = &mut running.node.operator
                && source.id == id
                && let SourceKind::Keyed { rows, .. } = &mut source.kind
            {
                rows.forget_deletions(partition, is_final).inspect_err(|_| self.failed = true)?;
            }
        }
        Ok(())
    }

    /// Describes all operators. The one that gives the result is first, and each precedes its inputs.
    pub fn operators(&self) -> Vec<OperatorStatus> {
        let growth = state_growth::of_nodes(self.nodes.iter().map(|running| &running.node));

        let mut operators = Vec::new();
        let mut waiting = vec![(self.root, 0)];
        while let Some((at, depth)) = waiting.pop() {
            operators.push(self.nodes[at].status(at, depth, growth[at]));
            waiting.extend(self.nodes[at].node.inputs.iter().rev().map(|input| (*input, depth + 1)));
        }
        operators
    }

    /// The approximate size of uncommitted state in bytes. It cannot be evicted, so commit when it grows large.
    pub fn dirty_bytes(&self) -> usize {
        self.size().dirty_bytes
    }

    /// The approximate size of the state in memory, in bytes.
    pub fn state_bytes(&self) -> usize {
        self.size().bytes
    }

    /// Frees about half of the state in memory, as far as it is committed.
    pub fn evict(&mut self) {
        self.nodes.iter_mut().flat_map(RunningNode::states_mut).for_each(OperatorState::shrink);
    }

    fn size(&self) -> Size {
        let mut size = Size::default();
        for state in self.nodes.iter().flat_map(|running| running.states()) {
            size.add(state.size());
        }
        size
    }

    /// Puts everything that changed since the last commit into `batch`. The caller must commit it before the next step, or drop the
    /// dataflow.
    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), DataflowError> {
        if self.failed {
            return Err(DataflowError::Poisoned);
        }
        self.failed = true;
        for state in self.nodes.iter_mut().flat_map(RunningNode::states_mut) {
            state.commit_into(batch)?;
        }
        if let Some(about) = &self.about {
            self.deferred.commit_into(about, &Vec::from_iter(self.nodes.iter().map(|running| &running.node)), batch)?;
        }
        if let Some(about) = &self.about
            && self.started
            && !self.layout_committed
        {
            batch.put(about, PLAN, self.layout.encode())?;
            self.layout_committed = true;
        }
        self.committed = true;
        self.failed = false;
        Ok(())
    }
}

impl RunningNode {
    /// Counts the time until the result is dropped for this node, whose index is `at`.
    fn measure(&self, at: usize) -> Option<MeasuredWork> {
        self.meter.as_ref().map(|meter| meter.enter(Work::Operator(at)))
    }

    /// Forgets what a source has noted about the records of the previous step.
    fn forget_records(&mut self) {
        if let NodeOperator::Source(source) = &mut self.node.operator {
            source.outranked.clear();
            source.origins.clear();
        }
    }

    /// Runs this node. `changes` has the outputs of the earlier nodes, and `given` the inputs of the sources. Returns
    /// `None` if the node had nothing to do, or has deferred all its input.
    fn step(
        &mut self,
        changes: &[Option<ZBatch>],
        given: &mut HashMap<SourceId, Vec<Input>>,
        context: &mut StepContext<'_>,
    ) -> Result<Option<ZBatch>, DataflowError> {
        let change = match &mut self.node.operator {
            NodeOperator::Source(source) => {
                let Some(inputs) = given.remove(&source.id) else { return Ok(None) };
                let parts = inputs.into_iter().map(|input| source.take_in(input)).collect::<Result<_, _>>()?;
                source.confirm_outranked()?;
                ZBatch::concat(&source.schema, parts)?
            }
            NodeOperator::Other(operator) => {
                let inputs = &self.node.inputs;
                let has_input = self.resumed.is_some() || inputs.iter().any(|input| changes[*input].is_some());
                if !context.first && !operator.follows_time() && !has_input {
                    return Ok(None);
                }
                let inputs = inputs.iter().zip(&self.nothing);
                let inputs = inputs.map(|(input, nothing)| changes[*input].as_ref().unwrap_or(nothing));
                let mut inputs = inputs.collect::<Vec<_>>();
                self.rows_in += inputs.iter().map(|input| input.len() as u64).sum::<u64>();
                if let Some(piece) = &self.resumed {
                    inputs[piece.input] = &piece.rows;
                }

                if let [input] = inputs[..] {
                    // If the output would be too large, `divide` defers the whole input, in pieces for later steps.
                    let added_bytes = operator.added_bytes(input)?;
                    if context.limit.divide(input, added_bytes)? {
                        return Ok(None);
                    }
                    step_memory::reserve(added_bytes)?;
                }

                let (change, failed_rows) = failing_rows::step(&mut **operator, &inputs, context)?;
                self.failed_rows = failed_rows;
                step_memory::reserve_copies([&change])?;
                for state in operator.states_mut() {
                    if state.has_negative_count()? {
                        return Err(DataflowError::NegativeCount { operator: self.node.name });
                    }
                }
                change
            }
        };
        let mut change = self.without_final_retractions(change)?;
        if let Some(codec) = &self.node.barrier {
            change = change.consolidate(codec)?;
        }
        self.rows_out += change.len() as u64;
        Ok(Some(change))
    }

    /// Fails if an append-only node retracts a row of an earlier step. Its readers never see a negative weight.
    fn without_final_retractions(&self, change: ZBatch) -> Result<ZBatch, DataflowError> {
        let retracts = |change: &ZBatch| change.weights.iter().any(|weight| *weight < 0);
        if !self.node.finality.is_append_only() || !retracts(&change) {
            return Ok(change);
        }

        let change = change.consolidate(&RowCodec::of_schema(&self.node.schema)?)?;
        if !retracts(&change) {
            Ok(change)
        } else if self.reads_ordered_events {
            Err(DataflowError::EventOutOfOrder)
        } else {
            Err(DataflowError::RetractedFinalRow { operator: self.node.name })
        }
    }

    fn has_backlog(&self) -> bool {
        matches!(&self.node.operator, NodeOperator::Other(operator) if operator.has_backlog())
            || self.node.closing.as_ref().is_some_and(|closing| closing.keys.has_backlog())
    }

    fn states(&self) -> Vec<&dyn OperatorState> {
        let mut states = match &self.node.operator {
            NodeOperator::Source(source) => crate::operator::Operator::states(&**source),
            NodeOperator::Other(operator) => operator.states(),
        };
        states.extend(self.node.closing.iter().map(|closing| &closing.keys as &dyn OperatorState));
        states
    }

    fn states_mut(&mut self) -> Vec<&mut dyn OperatorState> {
        let mut states = match &mut self.node.operator {
            NodeOperator::Source(source) => crate::operator::Operator::states_mut(&mut **source),
            NodeOperator::Other(operator) => operator.states_mut(),
        };
        states.extend(self.node.closing.iter_mut().map(|closing| &mut closing.keys as &mut dyn OperatorState));
        states
    }

    fn status(&self, node: usize, depth: usize, growth: Growth) -> OperatorStatus {
        let mut size = Size::default();
        self.states().into_iter().for_each(|state| size.add(state.size()));
        OperatorStatus {
            node,
            depth,
            name: self.node.name,
            detail: self.node.detail.clone(),
            rows_in: self.rows_in,
            rows_out: self.rows_out,
            state_rows: size.rows as u64,
            state_bytes: size.bytes as u64,
            growth,
            finality: self.node.finality.describe(&self.node.schema),
        }
    }
}
