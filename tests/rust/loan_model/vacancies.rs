//! All states of the record that a lender has no document of an index, beside writes, moves and elections.
//!
//! The model is abstract: it has one index, one lender with two replicas that may lead, and one document. While `main`
//! has that record, a query leaves the lender out, so no write of the document may be acknowledged.

use std::collections::BTreeSet;

const ELECTIONS: u8 = 2;
const MOVES: u8 = 1;

/// A deviation from the protocol.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Bug {
    /// The lender writes a first document itself.
    NoReferral,
    /// `main` keeps the record at a return.
    NoClearing,
    /// A lender that has stopped referring answers that it is vacant.
    ForgottenPermission,
    /// It keeps that permission for a later term.
    LastingPermission,
    /// A deposed leader of the lender answers.
    NoLease,
    /// The survey does not wait for the returns in the outbox.
    NoWait,
    /// It ignores the returns that `main` logs meanwhile.
    NoCheck,
    /// It goes on under another leader of `main`.
    NoTerm,
    /// A record holds after a move.
    NoEpoch,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Main {
    /// The epoch in which the lender is recorded as vacant.
    vacancy: Option<u8>,
    /// Whether the outbox has a return with the document.
    has_return: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Survey {
    /// Whether the lender has answered that it is vacant.
    is_vacant: bool,
    is_disturbed: bool,
    has_other_term: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    latest: Main,
    committed: Main,
    epoch: u8,
    survey: Option<Survey>,
    has_document: bool,
    /// What the lender's uncommitted entries make of that.
    will_have_document: bool,
    /// The replica that leads the lender, and by replica whether it writes documents without a referral.
    leader: usize,
    may_write: [bool; 2],
    /// Whether the former leader of the lender has been vacant at its end.
    was_vacant: bool,
    elections: u8,
}

impl State {
    fn with(mut self, change: impl FnOnce(&mut State)) -> State {
        change(&mut self);
        self
    }

    fn disturb(&mut self) {
        self.survey.iter_mut().for_each(|it| it.is_disturbed = true);
    }

    fn is_vacant(self, bug: Option<Bug>) -> bool {
        let is_referring = !self.may_write[self.leader] || bug == Some(Bug::ForgottenPermission);
        is_referring && !self.has_document && !self.will_have_document
    }

    fn of_writes(self, bug: Option<Bug>, next: &mut Vec<State>) {
        let write =
            |it: &mut State| (it.will_have_document, it.may_write[it.leader]) = (true, true);
        if self.may_write[self.leader] || self.has_document || bug == Some(Bug::NoReferral) {
            next.push(self.with(write));
        }
        // A referred write, or a unit of several shards.
        next.push(self.with(|it| {
            it.latest.has_return = true;
            it.latest.vacancy.take_if(|_| bug != Some(Bug::NoClearing));
            it.disturb();
        }));
        if self.committed.has_return {
            next.push(self.with(|it| {
                write(it);
                it.has_document = true;
                it.latest.has_return &= it.latest != it.committed;
                it.committed.has_return = false;
            }));
        }
        next.push(self.with(|it| it.will_have_document = false));
        next.push(self.with(|it| it.has_document = it.will_have_document));
        next.push(self.with(|it| it.committed = it.latest));
    }

    fn of_cluster(self, bug: Option<Bug>, next: &mut Vec<State>) {
        if self.epoch < MOVES && self.latest == self.committed {
            next.push(self.with(|it| {
                (it.epoch, it.has_document, it.will_have_document) = (it.epoch + 1, true, true);
                it.disturb();
            }));
        }
        if self.elections < ELECTIONS {
            let elected = self.with(|it| it.elections += 1);
            next.push(elected.with(|it| {
                it.latest = it.committed;
                it.survey.iter_mut().for_each(|it| it.has_other_term = true);
            }));
            next.push(elected.with(|it| {
                it.was_vacant = it.is_vacant(bug);
                it.may_write[it.leader] &= bug == Some(Bug::LastingPermission);
                (it.leader, it.will_have_document) = (1 - it.leader, it.has_document);
            }));
        }
    }

    fn of_survey(self, bug: Option<Bug>, next: &mut Vec<State>) {
        let has = |it| bug == Some(it);
        let Some(survey) = self.survey else {
            let has_waited = !self.latest.has_return && !self.committed.has_return;
            let begun = self.with(|it| it.survey = Some(Survey::default()));
            return next.extend((has_waited || has(Bug::NoWait)).then_some(begun));
        };
        if self.is_vacant(bug) || self.was_vacant && has(Bug::NoLease) {
            next.push(self.with(|it| it.survey.iter_mut().for_each(|it| it.is_vacant = true)));
        }
        // Only the leader of a term sees the returns of that term.
        let is_valid = match survey.has_other_term {
            true => has(Bug::NoTerm),
            false => !survey.is_disturbed || has(Bug::NoCheck),
        };
        next.push(self.with(|it| {
            it.survey = None;
            if survey.is_vacant && is_valid {
                it.latest.vacancy = Some(it.epoch);
            }
        }));
    }

    /// Whether a query of this state of `main` leaves the lender out.
    fn omits(self, main: Main, bug: Option<Bug>) -> bool {
        (main.vacancy).is_some_and(|it| it == self.epoch || bug == Some(Bug::NoEpoch))
    }
}

/// The number of states in which a query leaves the lender out, or the rule that one violates.
fn search(bug: Option<Bug>) -> Result<usize, &'static str> {
    let (mut seen, mut stack, mut omissions) = (BTreeSet::new(), vec![State::default()], 0);
    while let Some(state) = stack.pop() {
        if state.omits(state.committed, bug) || state.omits(state.latest, bug) {
            if state.has_document || state.committed.has_return {
                return Err("a document is missing");
            }
            omissions += 1;
        }
        let mut next = Vec::new();
        state.of_writes(bug, &mut next);
        state.of_cluster(bug, &mut next);
        state.of_survey(bug, &mut next);
        stack.extend(next.into_iter().filter(|it| seen.insert(*it)));
    }
    Ok(omissions)
}

#[test]
fn a_query_leaves_out_only_lenders_without_documents() {
    assert!(search(None).unwrap() > 100);
}

#[test]
fn each_rule_of_vacancies_is_necessary() {
    for bug in [
        Bug::NoReferral,
        Bug::NoClearing,
        Bug::ForgottenPermission,
        Bug::LastingPermission,
        Bug::NoLease,
        Bug::NoWait,
        Bug::NoCheck,
        Bug::NoTerm,
        Bug::NoEpoch,
    ] {
        assert_eq!(search(Some(bug)), Err("a document is missing"), "{bug:?}");
    }
}
