//! `symbolond history`: one history again, after a lying leader gave out two (`docs/spec/split.md`).

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use symbolon_files::{is_stdio, output};
use symbolon_protocol::state::apply;
use symbolon_protocol::state::records::STATE_VERSION;

use crate::core::consensus::adopt;
use crate::load::load;
use crate::store::rocks::{self, RocksStore};

/// Writes the history of a node that does not run to a file.
///
/// # Errors
/// What the operator should know.
pub fn export(config: &Path, out: &Path) -> Result<String, String> {
    let loaded = load(config, None)?;
    let store = RocksStore::open_read_only(&rocks::directory(&loaded.config.data)).map_err(|e| e.to_string())?;
    let export = |to: &mut dyn Write| adopt::export(&store, &loaded.genesis, loaded.me, BufWriter::new(to));
    if is_stdio(out) {
        return export(&mut io::stdout()).map(|_| String::new());
    }
    let entries = output::create_new_with(out, output::PUBLIC, |file| export(file).map_err(io::Error::other));
    let entries = entries.map_err(|error| format!("{}: {error}", out.display()))?;
    Ok(format!("{entries} entries of the history of node {} are in {}", loaded.me, out.display()))
}

/// Says what a node that does not run would lose if it took over the history in a file, and does it when that is confirmed.
///
/// # Errors
/// What the operator should know.
pub fn adopt(config: &Path, file: &Path, confirmed: bool) -> Result<String, String> {
    let loaded = load(config, None)?;
    let directory = rocks::directory(&loaded.config.data);
    let mut history = BufReader::new(File::open(file).map_err(|e| format!("{}: {e}", file.display()))?);
    let genesis = Arc::new(loaded.genesis);
    let me = loaded.me;
    if !confirmed {
        let store = RocksStore::open_read_only(&directory).map_err(|e| e.to_string())?;
        let difference = adopt::compare(&store, &genesis, me, &mut history)?;
        return Ok(format!("{difference}\nNothing was changed. With --confirm this node takes over the other history"));
    }
    if !directory.exists() {
        return Err(format!("{}: there is no store", directory.display()));
    }
    let store = RocksStore::open(&directory).map_err(|e| e.to_string())?;
    let closing = store.closing();
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|e| e.to_string())?;
    let adopted = runtime.block_on(adopt::adopt(&store, &genesis, (me, (STATE_VERSION, apply)), &mut history));
    drop(store);
    closing.wait();
    let told = adopted?.map_or_else(String::new, |difference| format!("{difference}\n"));
    Ok(format!("{told}Node {me} has taken over the other history"))
}
