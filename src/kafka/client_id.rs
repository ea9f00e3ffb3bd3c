//! A producer names its fence in its client id, as in `billing;fence=nightly:42`, because every library can set that.

use balsa_state::partition::Fence;

/// Splits an id into the client's name and the text of its fence, if it has one.
pub(super) fn split(id: &str) -> Option<(&str, &str)> {
    id.match_indices(';').find_map(|(at, _)| {
        let (key, fence) = id[at + 1..].split_once(['=', ':'])?;
        key.trim().eq_ignore_ascii_case("fence").then(|| (id[..at].trim_end(), fence))
    })
}

/// An invalid fence is an error: ignoring it would turn fencing off.
pub(super) fn fence_of(id: &str) -> Result<Option<Fence>, String> {
    split(id).map(|(_, text)| Fence::parse(text).map_err(|why| format!("client.id is invalid: {why}"))).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{rngs::StdRng, seq::SliceRandom, Rng, SeedableRng};

    #[test]
    fn a_fence_is_found_however_it_is_spelled_and_a_broken_one_is_refused() {
        for id in ["a;b;fence=x:y:42", "a;b ; Fence = x:y = 42 ", "a;b;fence:x:y:42"] {
            assert_eq!(split(id).map(|(name, _)| name), Some("a;b"), "{id}");
            assert_eq!(fence_of(id), Ok(Some(Fence { name: "x:y".into(), token: 42 })), "{id}");
        }
        for id in ["", "fence=x:1", "a;fencepost=x:1", "a;b=1"] {
            assert_eq!(fence_of(id), Ok(None), "{id}");
        }
        for id in ["a;fence=", "a;fence=x", "a;fence=:1", "a;fence=x:-1", "a;fence=x:1-producer"] {
            assert!(fence_of(id).is_err(), "{id}");
        }
    }

    #[test]
    fn any_name_and_fence_come_back_from_their_id() {
        let rng = &mut StdRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut text = || {
                String::from_iter(
                    (0..rng.gen_range(1..6)).map(|_| *['a', 'é', ';', ':', '=', '7'].choose(rng).unwrap()),
                )
            };
            let (client, name) = (text(), text());
            let token = rng.gen();
            let id = format!("{client};fence={name}:{token}");
            assert_eq!(split(&id).map(|(found, _)| found), Some(client.as_str()));
            assert_eq!(fence_of(&id), Ok(Some(Fence { name: name.into(), token })));
        }
    }
}
