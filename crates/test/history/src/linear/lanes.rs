//! Hands the operations on one object to stateright's tester.
//!
//! The tester requires sequential threads, and its cost grows with their number. Linearizability depends only on which
//! operations overlap, not on which client ran them, so operations are packed into as few lanes as possible.
//!
//! The tester tries every order of overlapping operations before it revises an earlier choice, which can take hours.
//! So it never gets a choice: the models accept writes only in the order of the final log, and [`Search`] takes each
//! read as early as possible. Both only exclude orders, so they cannot make an invalid history pass.

use std::collections::BTreeSet;

use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

/// The sequential behavior of an object.
pub trait Model: Clone + Default + PartialEq {
    type Op;
    type Ret;

    /// Applies `op`, and returns whether `ret` is a correct response. The response shows whether the object changes.
    fn is_valid_step(&mut self, op: &Self::Op, ret: &Self::Ret) -> bool;
}

/// One operation on an object, and the ticks of its request and its response.
#[derive(Clone, Debug)]
pub struct Operation<Op, Ret> {
    pub begin: u64,
    pub end: u64,
    pub op: Op,
    pub ret: Ret,
}

/// Whether a sequential execution could have given these responses. No request may have the tick of a response.
pub fn is_linearizable<M: Model>(operations: &[Operation<M::Op, M::Ret>]) -> bool {
    let mut moments: Vec<(u64, usize, bool)> = Vec::with_capacity(operations.len() * 2);
    for (number, operation) in operations.iter().enumerate() {
        moments.extend([(operation.begin, number, true), (operation.end, number, false)]);
    }
    moments.sort_unstable();
    let mut search =
        Search { operations, model: M::default(), remaining: (0..operations.len()).collect(), next_read: None };
    search.next_read = search.possible_read();
    let mut tester = LinearizabilityTester::new(search);
    let mut lanes = vec![0_usize; operations.len()];
    let mut free = BTreeSet::new();
    let mut lanes_made = 0;
    for (_, number, is_begin) in moments {
        if is_begin {
            let lane = free.pop_first().unwrap_or_else(|| {
                lanes_made += 1;
                lanes_made - 1
            });
            lanes[number] = lane;
            tester.on_invoke(lane, number).expect("a free lane has nothing in flight");
        } else {
            tester.on_return(lanes[number], true).expect("it was invoked before");
            free.insert(lanes[number]);
        }
    }
    tester.is_consistent()
}

/// The state of the search. The tester names an operation by its index, and expects it to be valid.
struct Search<'a, M: Model> {
    operations: &'a [Operation<M::Op, M::Ret>],
    model: M,
    remaining: Vec<usize>,
    next_read: Option<usize>,
}

impl<M: Model> Search<'_, M> {
    /// A read that can come next. If any order of the remaining operations is valid, so is one that starts with it.
    fn possible_read(&self) -> Option<usize> {
        let first_end = self.remaining.iter().map(|number| self.operations[*number].end).min()?;
        self.remaining.iter().copied().filter(|number| self.operations[*number].begin < first_end).find(|number| {
            let Operation { op, ret, .. } = &self.operations[*number];
            let mut after = self.model.clone();
            after.is_valid_step(op, ret) && after == self.model
        })
    }
}

impl<M: Model> Clone for Search<'_, M> {
    fn clone(&self) -> Self {
        Self { model: self.model.clone(), remaining: self.remaining.clone(), ..*self }
    }
}

impl<M: Model> SequentialSpec for Search<'_, M> {
    type Op = usize;
    type Ret = bool;

    fn invoke(&mut self, number: &usize) -> bool {
        if self.next_read.is_some_and(|read| read != *number) {
            return false;
        }
        self.remaining.retain(|other| other != number);
        let Operation { op, ret, .. } = &self.operations[*number];
        let is_valid = self.model.is_valid_step(op, ret);
        self.next_read = is_valid.then(|| self.possible_read()).flatten();
        is_valid
    }
}
