//! Shrinks a failing run of random faults to those that matter.
//!
//! Each fault is recorded with the state of the generator that draws its details. A replay of some of them therefore has the
//! same times, nodes and durations, until the missing ones make the run take another course.

use super::chance::Chance;
use super::{run_variant, Variant};
use crate::faults::{FaultClass, FaultSet};
use crate::run::Request;
use crate::shrink::minimize;
use crate::trace::Detail;

#[derive(Clone)]
pub struct Drawn {
    pub at_us: u64,
    pub class: FaultClass,
    pub(super) node: u32,
    pub(super) chance: Chance,
}

#[derive(Clone)]
pub struct FaultPlan {
    pub faults: Vec<Drawn>,
    /// Some classes also act between the drawn faults, such as crashes during a start.
    pub(super) classes: FaultSet,
    pub(super) storm_us: u64,
}

pub struct Shrunk {
    pub variant: Variant,
    faults: Vec<Drawn>,
    /// The number of faults in the original run.
    before: usize,
}

impl Shrunk {
    pub fn text(&self) -> String {
        let faults = &self.faults;
        if faults.is_empty() {
            return "it fails without any of the drawn faults".to_owned();
        }
        let each = faults.iter().map(|it| format!("{} at {}", it.class, crate::timeline::seconds(it.at_us)));
        format!(
            "it still fails with {} of its {} faults: {}",
            faults.len(),
            self.before,
            Vec::from_iter(each).join(", ")
        )
    }
}

/// `None` if the run breaks no rule. `progress` is called before each attempt.
pub fn shrink(request: &Request, nodes: Option<u32>, mut progress: impl FnMut()) -> Option<Shrunk> {
    let (_kept, request) = (crate::panics::keep_for_now(), Request { detail: Detail::Hash, ..request.clone() });
    let mut best = Variant { nodes, plan: None };
    let (report, original) = run_variant(&request, &best);
    let (rule, before) = (report.violation?.rule, original.faults.len());
    minimize(original.faults.clone(), |faults| {
        progress();
        let fewer = FaultSet(faults.iter().map(|fault| fault.class).collect());
        [fewer, original.classes.clone()].into_iter().find_map(|classes| {
            let variant = Variant {
                nodes,
                plan: Some(FaultPlan { faults: faults.clone(), classes, storm_us: original.storm_us }),
            };
            let (report, applied) = run_variant(&request, &variant);
            report.violation.filter(|violation| violation.rule == rule)?;
            best = Variant { nodes, plan: Some(FaultPlan { storm_us: original.storm_us, ..applied.clone() }) };
            Some(applied.faults)
        })
    });
    let faults = best.plan.as_ref().map_or(original.faults, |plan| plan.faults.clone());
    Some(Shrunk { variant: best, faults, before })
}
