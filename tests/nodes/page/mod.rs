//! What browsers meet, on real processes: topics as streams, the rules on origins and names, and the page's data.

mod append;
mod origins;
mod overview;
mod records;
