//! Prints how many calls a second the library completes in a workload of `scripts/bench/agent.sh`, with the keys and secrets that the
//! script has made through the agent:
//!
//! ```text
//! callers WORKLOAD CALLS KEYS CALLERS SECONDS
//! ```

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use symbolon_client::batch::BatchSigner;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext};
use symbolon_client::secrets::SecretPath;
use symbolon_client::{Client, Config, Name};
use tokio::task::JoinSet;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const MESSAGE: [u8; 32] = [7; 32];

enum Call {
    Sign(Name),
    Decrypt(Ciphertext, EncryptionContext),
    DataKey(Name, EncryptOptions),
    Read(SecretPath),
}

impl Call {
    async fn prepare(client: &Client, workload: &str, number: usize, keys: usize) -> Outcome<Self> {
        let own = EncryptionContext::from([("record".to_owned(), number.to_string())]);
        let options = |context| EncryptOptions::default().with_context(context);
        let key = if workload.ends_with("-keys") { number % keys } else { 0 };
        let name = |prefix: &str| Name::new(&format!("{prefix}{key}"));
        let (prefix, context) = match workload {
            "sign" | "sign-keys" => return Ok(Self::Sign(name("sign")?)),
            "datakey-contexts" => return Ok(Self::DataKey(name("derived")?, options(own))),
            "secrets" => return Ok(Self::Read(SecretPath::new(&format!("app{}", number % keys))?)),
            "decrypt" | "decrypt-keys" | "decrypt-alone" => ("decrypt", EncryptionContext::new()),
            "decrypt-contexts" => ("derived", own),
            "decrypt-hybrid" => ("hybrid", own),
            _ => return Err(format!("there is no workload `{workload}`").into()),
        };
        Ok(Self::Decrypt(client.encrypt(&name(prefix)?, &MESSAGE, &options(context.clone())).await?, context))
    }

    async fn make(&self, client: &Client, signer: &BatchSigner) -> Result<(), symbolon_client::Error> {
        match self {
            Self::Sign(key) => signer.sign(key, MESSAGE.to_vec()).await.map(drop),
            Self::Decrypt(ciphertext, context) => client.decrypt(ciphertext, context).await.map(drop),
            Self::DataKey(key, options) => client.new_data_key(key, 32, options).await.map(drop),
            Self::Read(path) => client.get_secret(path, None).await.map(drop),
        }
    }
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [workload, count, keys, callers, seconds] = arguments.as_slice() else {
        return Err("usage: callers WORKLOAD CALLS KEYS CALLERS SECONDS".into());
    };
    let genesis = std::env::var("SYMBOLON_GENESIS")?;
    let identity = std::env::var("SYMBOLON_IDENTITY")?;
    let client = Client::connect(Config::load(genesis.as_ref(), identity.as_ref())?).await?;
    let keys = keys.parse()?;
    let mut calls = Vec::new();
    for number in 0..count.parse()? {
        calls.push(Call::prepare(&client, workload, number, keys).await?);
    }
    let shared = Arc::new((BatchSigner::new(&client), client, calls, AtomicUsize::new(0)));
    let start = Instant::now();
    let duration = Duration::from_secs(seconds.parse()?);
    let caller = |_| {
        let shared = Arc::clone(&shared);
        async move {
            let (signer, client, calls, begun) = &*shared;
            while start.elapsed() < duration {
                let number = begun.fetch_add(1, Ordering::Relaxed).checked_rem(calls.len());
                number.and_then(|number| calls.get(number)).ok_or("there are no calls")?.make(client, signer).await?;
            }
            Ok(())
        }
    };
    let callers: JoinSet<Outcome<()>> = (0..callers.parse::<u16>()?).map(caller).collect();
    callers.join_all().await.into_iter().collect::<Outcome<()>>()?;
    let rate = shared.3.load(Ordering::Relaxed) as f64 / start.elapsed().as_secs_f64();
    Ok(std::io::Write::write_all(&mut std::io::stdout(), format!("{rate:.0}\n").as_bytes())?)
}
