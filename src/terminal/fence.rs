//! Fencing: a log rejects appends from a client that has lost its lock.

/// Where a command under `balsa lock` finds its token.
pub const TOKEN_ENV: &str = "BALSA_LOCK_TOKEN";
/// Where it finds the name of the lock that this token belongs to.
pub const NAME_ENV: &str = "BALSA_LOCK_NAME";

/// A fence's name with a token.
pub type Fence = (String, u64);

/// Reads `NAME=TOKEN`, or inside of `balsa lock` that lock's name alone. Under another name, its token would fence nobody.
pub fn parse(text: &str) -> Result<Fence, String> {
    let number =
        |token: &str| token.parse().map_err(|_| format!("invalid fencing token {token:?}: expected an integer"));
    let (name, token) = match text.rsplit_once('=') {
        Some((name, token)) => (name, number(token)?),
        None => {
            if let Some(lock) = std::env::var(NAME_ENV).ok().filter(|lock| lock != text) {
                return Err(format!(
                    "the fencing token belongs to the lock {lock}: write that name, or {text}=TOKEN for another fence"
                ));
            }
            let token = std::env::var(TOKEN_ENV).map_err(|_| {
                format!("the fencing token is missing: write {text}=TOKEN, or run this under `balsa lock`")
            })?;
            (text, number(&token)?)
        }
    };
    Ok((name.to_owned(), token))
}
