//! `embergrid subscribe`

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tokio::{sync::oneshot, time::sleep};

use super::{
    context::Context,
    failure::{Failure, Result},
    interrupt::Interrupt,
    shape,
};
use embergrid_base::types::{Error, Key};
use embergrid_client::{Event, EventKind};

/// The time allowed for printing the last event at shutdown. Without a limit, a write to an unread pipe would
/// block forever.
const LAST_EVENT: Duration = Duration::from_secs(1);

/// Print a map's matching rows, then every change: one event per line, in order and without gaps.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid subscribe screening --where \"malignant > 0.9\"")]
pub(super) struct Subscribe {
    /// The map's name.
    map: String,
    /// An SQL condition over the columns and `__key` [default: all rows].
    #[arg(long = "where", value_name = "EXPR")]
    predicate: Option<String>,
    /// Print only these kinds of events: `snapshot`, `added` (a row starts to match), `updated`, `removed`
    /// [default: all].
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    kinds: Vec<EventKind>,
    /// Resume after this token. `--json` prints a token with the last event of each batch.
    #[arg(long, value_name = "TOKEN")]
    from: Option<String>,
    /// Skip the initial snapshot and print only new changes.
    #[arg(long, conflicts_with = "from")]
    no_snapshot: bool,
    /// Stop after this many row events; markers are not counted.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Stop after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<f64>,
}

impl Subscribe {
    pub(super) async fn run(self, context: &Context) -> Result {
        let timeout = match self.timeout.map(Duration::try_from_secs_f64) {
            Some(Err(_)) => {
                return Err(Failure::Usage(Error::invalid(
                    "--timeout must be a number of seconds, 0 or more",
                )));
            }
            Some(Ok(timeout)) => timeout,
            None => Duration::MAX,
        };
        let mut interrupt = Interrupt::listen()?;
        let (ended, end) = oneshot::channel();
        tokio::spawn(async move {
            tokio::select! {
                () = interrupt.wait() => {}
                () = sleep(timeout) => {}
            }
            // Fails if the command is done.
            let _ = ended.send(());
            sleep(LAST_EVENT).await;
            std::process::exit(0);
        });
        // A signal or timeout is the normal end of a subscription, not a failure.
        tokio::select! {
            done = self.print(context) => done,
            _ = end => Ok(()),
        }
    }

    async fn print(&self, context: &Context) -> Result {
        let map = context.map(&self.map).await?;
        let is_plain = map.description().schema.is_none();
        let what = embergrid_client::Subscribe {
            predicate: self.predicate.clone(),
            kinds: self.kinds.clone(),
            from: self.from.clone(),
            no_snapshot: self.no_snapshot,
            token_each: context.output.json(),
        };
        let mut events = map.subscribe(what).await?;
        let mut left = self.limit.unwrap_or(u64::MAX);
        while left > 0 {
            let event = events.next().await?;
            left -= u64::from(event.key.is_some());
            print(context, &event, is_plain)?;
        }
        Ok(())
    }
}

fn print(context: &Context, event: &Event, is_plain: bool) -> Result {
    let row = shape::optional_row(event.row.as_ref(), is_plain)?;
    let name = event.kind.name();
    let text = match (&event.key, event.kind) {
        (Some(key), EventKind::Removed) => format!("{name} {key}"),
        (Some(key), _) => {
            format!("{name} {key} {row}{}", event.row.as_ref().map(shape::origins).unwrap_or_default())
        }
        // Bookmarks are useful only to programs.
        (None, EventKind::Bookmark) if !context.output.json() => return Ok(()),
        (None, EventKind::Overrun) => {
            format!("{name}: changes were lost; a new snapshot follows, unless `--kinds` leaves it out")
        }
        (None, _) => name.to_owned(),
    };
    let mut object = json!({
        "event": name,
        "key": event.key.as_ref().map(Key::payload),
        "partition": event.partition.0,
        "version": event.key.as_ref().map(|_| event.version.0),
        "row": row,
        "lineage": shape::lineage(event.row.as_ref().map_or(&[], |row| &row.lineage)),
        "token": event.token,
    });
    shape::add_list(&mut object, "unscored", json!(event.row.as_ref().map(|row| &row.unscored)));
    shape::add_old(&mut object, event.old.as_ref(), is_plain)?;
    Ok(context.output.answer(&object, text)?)
}
