//! What a run is like, drawn from its seed: size, faults, Byzantine nodes. Every class of faults is off in some seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use symbolon_protocol::id::NodeId;

use crate::byzantine::Part;
use crate::draw::Draw;

/// Declares [`Options`], and prints and parses each field by its name.
macro_rules! options {
    ($($(#[$doc:meta])* $field:ident: $type:ty,)*) => {
        /// Options of one run. What is 0 does not happen.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct Options {
            /// Nodes that lie, or that are lost, rolled back or run twice.
            pub byzantine: BTreeSet<NodeId>,
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Options {
            /// All options in one line, which [`Options::parse`] reads.
            #[must_use]
            pub fn line(&self) -> String {
                let mut parts = Vec::new();
                $(parts.push(format!("{}={}", stringify!($field), self.$field));)*
                let byzantine: Vec<String> = self.byzantine.iter().map(NodeId::to_string).collect();
                parts.push(format!("evil={}", byzantine.join("+")));
                parts.join(",")
            }

            fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
                let wrong = || format!("`{value}` is no value of the option `{name}`");
                match name {
                    $(stringify!($field) => self.$field = value.parse().map_err(|_| wrong())?,)*
                    "evil" => {
                        let nodes = value.split('+').filter(|node| !node.is_empty());
                        let nodes: Option<_> = nodes.map(|node| NodeId::new(node.parse().ok()?)).collect();
                        self.byzantine = nodes.ok_or_else(wrong)?;
                    }
                    _ => return Err(format!("there is no option `{name}`; `sim --seed N --shrink` prints a line of all")),
                }
                Ok(())
            }
        }
    };
}

options! {
    /// The seed that everything is drawn from.
    seed: u64,
    /// Nodes of the cluster, numbered from 1.
    nodes: u16,
    /// Lies of a thousand things that Byzantine nodes say while a key is made.
    lie_maker: u32,
    /// The same of a holder that is asked for signature shares.
    lie_holder: u32,
    /// The same of a coordinator of signatures.
    lie_coordinator: u32,
    /// The same of one that gives or takes shares when they move.
    lie_dealer: u32,
    /// The same of a voter that says where it is, and what it has.
    lie_voter: u32,
    /// The same of a leader of the log.
    lie_leader: u32,
    /// How long faults go on, virtual milliseconds.
    chaos_ms: u64,
    /// Operations of clients in that time.
    operations: u32,
    /// Signatures of a thousand after which the client asks the same node for another one at once.
    burst: u32,
    /// Of those further requests, how many per thousand reuse the request id.
    replay: u32,
    /// Keys per thousand that have a rate limit or a usage limit.
    limited: u32,
    /// Lost messages of a thousand.
    drop: u32,
    /// Doubled messages of a thousand.
    duplicate: u32,
    /// Messages of a thousand of which a copy comes up to a minute later, in another epoch and after restarts.
    echo: u32,
    /// Ordinary delay of a message, at most, milliseconds.
    delay_ms: u64,
    /// Messages of a thousand that are held back for up to four seconds.
    spike: u32,
    /// Crashes of a thousand persist points.
    crash_persist: u32,
    /// Between two crashes at any time, on average, milliseconds.
    crash_ms: u64,
    /// How long a crashed node stays away, at most, milliseconds.
    down_ms: u64,
    /// Crashes of a thousand after which a node stays away for 5 to 15 seconds.
    long: u32,
    /// Crashes at any time, of a thousand, that hit all nodes at once.
    blackout: u32,
    /// Syncs of a thousand that fail.
    sync_fails: u32,
    /// Between two times at which a disk is full for a while, on average, milliseconds.
    full_ms: u64,
    /// How far appliers lag behind, at most, milliseconds.
    lag_ms: u64,
    /// Between two changes of the leader, on average, milliseconds. Between two leaders there is none for a while.
    leader_ms: u64,
    /// Between two cuts of a node from the others, on average, milliseconds.
    isolate_ms: u64,
    /// Between two times at which links are cut in one direction, around a bridge, a ring, the leader, or one by one, on average, milliseconds.
    links_ms: u64,
    /// Between two times at which a node stands still for a while, on average, milliseconds.
    pause_ms: u64,
    /// How far clocks differ from the true time, at most, milliseconds.
    skew_ms: u64,
    /// Between two times at which one clock is set wrong for a while, by seconds up to a year, on average, milliseconds.
    jump_ms: u64,
    /// How far the rates of the clocks that nobody sets differ from the true one, at most, per mille.
    drift: u64,
    /// How long a slow disk takes for a usage record, at most, milliseconds.
    slow_ms: u64,
    /// Withdrawals of a thousand of which some nodes are kept from hearing, while clients ask them.
    siege: u32,
    /// When a Byzantine node is gone for ever, disk and all, on average, milliseconds.
    gone_ms: u64,
    /// When a Byzantine node is put back to an earlier image of its disk, on average, milliseconds.
    back_ms: u64,
    /// When a Byzantine node begins to run twice, on average, milliseconds.
    twice_ms: u64,
    /// Every share operation once, one after the other, in the place of random requests.
    scripted: bool,
    /// The first attempt to move shares gets one READY into the log and no more: it is called off, and the next one may commit.
    one_ready: bool,
    /// The one persist point of the run at which its node loses power, from 1.
    crash_at: u64,
}

impl Options {
    /// Draws the options of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut draw = Draw::new(seed, "options");
        let nodes = draw.pick(&[2, 3, 3, 3, 3, 4, 4, 5]).unwrap_or(3);
        let mut ids: Vec<NodeId> = (1..=nodes).filter_map(NodeId::new).collect();
        draw.shuffle(&mut ids);
        // Heads need a majority of the voters, so an honest one must be left.
        let most = u64::from((nodes - 1) / 2);
        let count = if draw.chance(550) { draw.between(1, most.max(1)).min(most) } else { 0 };
        let byzantine = ids.into_iter().take(usize::try_from(count).unwrap_or(0)).collect();
        // Some only fail: what they say is what an honest node would say.
        let lies = if draw.chance(750) { 600 } else { 0 };
        let mut some = |per_mille: u32, low: u64, high: u64| {
            let amount = draw.between(low, high);
            if draw.chance(per_mille) { amount } else { 0 }
        };
        let small = |amount: u64| u32::try_from(amount).unwrap_or(0);
        Self {
            seed,
            nodes,
            byzantine,
            lie_maker: small(some(lies, 80, 700)),
            lie_holder: small(some(lies, 80, 700)),
            lie_coordinator: small(some(lies, 80, 700)),
            lie_dealer: small(some(lies, 80, 700)),
            lie_voter: small(some(lies, 80, 700)),
            lie_leader: small(some(lies, 40, 400)),
            chaos_ms: some(1000, 12_000, 24_000),
            operations: small(some(1000, 8, 18)),
            burst: small(some(600, 200, 700)),
            drop: small(some(600, 5, 300)),
            duplicate: small(some(600, 5, 500)),
            echo: small(some(300, 5, 60)),
            delay_ms: some(700, 2, 80).max(2),
            spike: small(some(400, 2, 30)),
            crash_persist: small(some(550, 2, 18)),
            crash_ms: some(550, 2_500, 12_000),
            down_ms: some(1000, 300, 4_000),
            long: small(some(300, 50, 400)),
            blackout: small(some(300, 100, 600)),
            sync_fails: small(some(250, 2, 12)),
            full_ms: some(250, 4_000, 15_000),
            lag_ms: some(600, 5, 1_500).max(2),
            leader_ms: some(500, 3_000, 12_000),
            isolate_ms: some(350, 4_000, 15_000),
            links_ms: some(350, 4_000, 15_000),
            pause_ms: some(300, 4_000, 15_000),
            skew_ms: some(600, 1, 1_500),
            jump_ms: some(250, 4_000, 15_000),
            // Within a twentieth of each other.
            drift: some(700, 12, 24),
            slow_ms: some(500, 50, 2_500),
            siege: small(some(850, 500, 1_000)),
            gone_ms: some(150, 2_000, 12_000),
            back_ms: some(200, 3_000, 12_000),
            twice_ms: some(150, 2_000, 12_000),
            replay: small(some(600, 200, 600)),
            limited: small(some(350, 300, 900)),
            scripted: false,
            one_ready: false,
            crash_at: 0,
        }
    }

    /// Every share operation once, on a quiet network, with one loss of power at a chosen persist point.
    #[must_use]
    pub fn script(nodes: u16, crash_at: u64) -> Self {
        let operations = u32::MAX;
        let delay_ms = 4;
        let down_ms = 900;
        let lag_ms = 8;
        let seed = u64::from(nodes);
        Self { seed, nodes, operations, delay_ms, down_ms, lag_ms, scripted: true, crash_at, ..Self::default() }
    }

    /// Many nodes, of which some crash now and then.
    #[must_use]
    pub fn many(seed: u64, nodes: u16) -> Self {
        let chaos_ms = 20_000;
        let operations = 60;
        let burst = 300;
        let delay_ms = 20;
        let down_ms = 900;
        let lag_ms = 200;
        let crash_ms = 2_000;
        Self { seed, nodes, chaos_ms, operations, burst, delay_ms, down_ms, lag_ms, crash_ms, ..Self::default() }
    }

    /// How often Byzantine nodes lie, of a thousand things that they say, by what they say it as.
    pub(crate) fn malice(&self) -> BTreeMap<Part, u32> {
        BTreeMap::from([
            (Part::Maker, self.lie_maker),
            (Part::Holder, self.lie_holder),
            (Part::Coordinator, self.lie_coordinator),
            (Part::Dealer, self.lie_dealer),
            (Part::Voter, self.lie_voter),
            (Part::Leader, self.lie_leader),
        ])
    }

    /// Whether Byzantine nodes lie at all.
    #[must_use]
    pub fn lies(&self) -> bool {
        self.malice().values().any(|malice| *malice > 0)
    }

    /// All nodes.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        (1..=self.nodes).filter_map(NodeId::new).collect()
    }

    /// Nodes that are not Byzantine.
    #[must_use]
    pub fn honest(&self) -> Vec<NodeId> {
        self.ids().into_iter().filter(|node| !self.byzantine.contains(node)).collect()
    }

    /// Options from a line of [`Options::line`]; what is left out is drawn from the seed, which must be named.
    ///
    /// # Errors
    /// What is wrong with the line, in words.
    pub fn parse(line: &str) -> Result<Self, String> {
        let pairs: Option<Vec<(&str, &str)>> = line.split(',').map(|part| part.split_once('=')).collect();
        let pairs = pairs.ok_or("options are NAME=VALUE, separated by commas")?;
        let seed = pairs.iter().find(|(name, _)| *name == "seed").ok_or("the option `seed` is missing")?;
        let mut options = Self::draw(seed.1.parse().map_err(|_| "the seed is no number")?);
        pairs.iter().try_for_each(|(name, value)| options.set(name, value))?;
        Ok(options)
    }
}

impl fmt::Display for Options {
    /// What there is of it: what is 0 does not happen.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> =
            self.line().split(',').filter(|part| !part.ends_with("=0")).map(str::to_owned).collect();
        let rows: Vec<String> = parts.chunks(8).map(|row| row.join("  ")).collect();
        write!(f, "{}", rows.join("\n  "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_everything() {
        for seed in 0..40 {
            let options = Options { scripted: seed % 2 == 0, crash_at: seed, ..Options::draw(seed) };
            assert_eq!(Options::parse(&options.line()), Ok(options));
            let script = Options::script(3, seed);
            assert_eq!(Options::parse(&script.line()), Ok(script));
        }
        assert!(Options::parse("seed=1,speed=2").is_err());
        assert!(Options::parse("nodes=3").is_err());
    }
}
