//! One connection of a client to the cluster: the SDK's session, a stream of it to each node, and what the
//! SDK keeps beside them (`client::connection`).

use std::{collections::BTreeMap, time::Duration};

use embergrid_base::session::{Limits, LinkId, Session};
use embergrid_types::{Backoff, NodeId};

use super::{draft::Draft, stream::StreamId};

/// How often deadlines and retries are looked at.
pub(crate) const TICK_US: u64 = 10_000;
/// After so many ticks without a stream, any node is looked for.
pub(crate) const MAX_CUT_OFF_TICKS: u32 = 10;
/// Delays between attempts to open a stream.
pub(crate) const RECONNECT: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// After a stream that lasted longer the backoff begins anew.
pub(crate) const LASTING_US: u64 = 1_000_000;
/// How long a node may take to answer a hello. Shorter than the SDK's default, as a run is shorter than a
/// day.
pub(crate) const CONNECT_US: u64 = 1_000_000;
/// After so long a cut the stream is given up: shorter than with the SDK's pings, as cuts here are.
pub(crate) const MAX_CUT_US: u64 = 800_000;
/// Answers that a partition keeps for one session: numbers stay within.
pub(crate) const WINDOW: u32 = 16;

/// As in the SDK, but for frames so short that few operations fit.
const LIMITS: Limits = Limits {
    max_outstanding: WINDOW,
    frame_bytes: 120,
    max_frame_bytes: 4_096,
    retry: Backoff::new(Duration::from_millis(10), Duration::from_millis(500)),
    misrouted_retry: Backoff::new(Duration::from_millis(10), Duration::from_millis(100)),
    superseded_timeout_us: 250_000,
    reconnect_grace_us: 2_000_000,
};

/// One connection.
pub(crate) struct Connection {
    pub(crate) number: u64,
    pub(crate) session: Session<Draft>,
    /// By link: its present stream.
    ways: Vec<Option<StreamId>>,
    /// The nodes to which somebody keeps a stream.
    pub(crate) tended: BTreeMap<NodeId, Tending>,
    /// Ticks without any stream.
    pub(crate) cut_off: u32,
    pub(crate) is_seeking: bool,
    pub(crate) seek_backoff: Backoff,
}

/// Somebody keeps a stream to a node.
pub(crate) struct Tending {
    /// When the present attempt began.
    pub(crate) begun_us: u64,
    backoff: Backoff,
}

impl Tending {
    pub(crate) fn begin(now_us: u64) -> Self {
        Tending { begun_us: now_us, backoff: RECONNECT }
    }

    /// How long to wait before the next attempt: the present one is over.
    pub(crate) fn delay_us(&mut self, now_us: u64, random: u64) -> u64 {
        if now_us > self.begun_us + LASTING_US {
            self.backoff.reset();
            return 0;
        }
        self.backoff.next_delay(random).as_micros() as u64
    }
}

impl Connection {
    /// It looks for a node at first.
    pub(crate) fn new(client: usize, number: u64) -> Self {
        Connection {
            number,
            session: Session::new(LIMITS, (client as u64) << 32 | number),
            ways: Vec::new(),
            tended: BTreeMap::new(),
            cut_off: 0,
            is_seeking: true,
            seek_backoff: RECONNECT,
        }
    }

    /// Whether a stream is the present one of its link.
    pub(crate) fn is_current(&self, link: LinkId, stream: StreamId) -> bool {
        self.ways.get(link.0).copied().flatten() == Some(stream)
    }

    /// A stream becomes the present one of its link.
    pub(crate) fn take_way(&mut self, link: LinkId, stream: StreamId) {
        if self.ways.len() <= link.0 {
            self.ways.resize(link.0 + 1, None);
        }
        self.ways[link.0] = Some(stream);
    }

    /// A link has no stream any more; the one that it had.
    pub(crate) fn end_way(&mut self, link: LinkId) -> Option<StreamId> {
        self.ways.get_mut(link.0)?.take()
    }

    /// The streams that the session has given up.
    pub(crate) fn end_broken(&mut self) -> Vec<StreamId> {
        let abandoned: Vec<LinkId> = self.session.take_abandoned().collect();
        abandoned.into_iter().filter_map(|link| self.end_way(link)).collect()
    }

    /// The present streams, by link.
    pub(crate) fn ways(&self) -> impl Iterator<Item = (LinkId, StreamId)> + '_ {
        self.ways.iter().enumerate().filter_map(|(at, stream)| Some((LinkId(at), (*stream)?)))
    }
}
