//! What a node reports, and how that follows from the cluster metadata and the nodes' health: problems, events, the
//! metrics of topics, and the failures that the cluster survives.
//!
//! Nothing here asks a replica or another node, or checks a permission. The collectors do that, in
//! `src/server/service/monitoring/`. `balsa-http` presents the results.

pub mod events;
pub mod figures;
pub mod health;
pub mod problem;
pub mod tolerance;
pub mod zones;
