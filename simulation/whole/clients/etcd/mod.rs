//! Clients that use all of etcd's API, each with its own keys, leases and users.
//!
//! A simple model can therefore predict every response. A client abandons these objects once the outcome of a change is
//! unknown.

mod deadlines;
mod maintenance;
mod model;
mod own_keys;
mod queues;
mod users;
mod watch;

pub use deadlines::{draw_timeout, send};
use maintenance::look_at_cluster;
pub use maintenance::move_leader;
pub use own_keys::run as own_keys;
pub use queues::run as queues;
pub use users::life_of_user;

use super::stubs;
use crate::history::Outcome;
use tonic::{Code, Status};

const TRIES_MAX: usize = 5;

/// Makes a call, again and through other nodes while that is safe. Gives the answer, or the words of a refusal that is about
/// the request. Gives `None` if no answer came.
macro_rules! call {
    (read $($rest:tt)*) => { $crate::whole::clients::etcd::call!(true, $($rest)*) };
    (change $($rest:tt)*) => { $crate::whole::clients::etcd::call!(false, $($rest)*) };
    ($is_read:literal, $client:expr, $stub:ident.$method:ident($request:expr)) => {{
        use $crate::whole::clients::{etcd, fields, stubs};
        let (request, mut result) = ($request, None);
        for _ in 0..etcd::TRIES_MAX {
            fields::called(stringify!($method));
            $client.began(concat!("operation.etcd-", stringify!($method)), &[$client.near.into()]);
            let (node, within) = ($client.near, etcd::draw_timeout($client));
            let call = |request| async move { $stub::new(stubs::channel(node)).$method(request).await };
            match etcd::send(within, fields::sent(Clone::clone(&request)), call).await {
                Ok(answer) => result = Some(Ok(answer.into_inner())),
                Err(status) if etcd::is_about_request(&status) => result = Some(Err(status.message().to_owned())),
                Err(status) => {
                    $client.told(&[status.code() as u64], || status.message().to_owned());
                    ($client.near, $client.has_moved) = ($client.node(), true);
                    if $is_read || etcd::did_not_happen(&status) {
                        $client.pause().await;
                        continue;
                    }
                }
            }
            break;
        }
        result
    }};
}

use call;

/// Whether any node would refuse it so.
fn is_about_request(status: &Status) -> bool {
    let of_node = ["not capable", "user name is empty"].iter().any(|words| status.message().ends_with(words));
    match status.code() {
        Code::InvalidArgument | Code::NotFound | Code::OutOfRange | Code::FailedPrecondition => !of_node,
        Code::Unimplemented => true,
        _ => status.message().starts_with("election: "),
    }
}

fn did_not_happen(status: &Status) -> bool {
    stubs::outcome::<()>(status) == Outcome::Failed
}
