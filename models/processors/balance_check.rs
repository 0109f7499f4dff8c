//! Withdraws from an account, if its balance covers the amount and a model does not suspect a takeover. No
//! other withdrawal can come between the check and the debit.

use embergrid_guest::{Entry, Result};
use serde::{Deserialize, Serialize};

const MODEL: &str = "withdrawals";
const MAX_RISK: f32 = 0.5;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Withdrawal {
    cents: u32,
}

#[derive(Serialize, Deserialize)]
struct Account {
    cents: i64,
}

#[derive(Serialize)]
struct Features {
    cents: i64,
    share_of_balance: f64,
}

#[derive(Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Verdict {
    Paid { cents_left: i64, risk: f32 },
    Suspicious { risk: f32 },
    Uncovered,
}

fn withdraw(entry: &mut Entry, withdrawal: Withdrawal) -> Result<Verdict> {
    let account: Account = entry.get()?.ok_or("there is no such account")?;
    let cents = i64::from(withdrawal.cents);
    if cents > account.cents {
        return Ok(Verdict::Uncovered);
    }
    let features = Features { cents, share_of_balance: cents as f64 / account.cents.max(1) as f64 };
    let risk = entry.score(MODEL, "probabilities.takeover", &features)?;
    if risk > MAX_RISK {
        return Ok(Verdict::Suspicious { risk });
    }
    let cents_left = account.cents - cents;
    entry.set(&Account { cents: cents_left })?;
    Ok(Verdict::Paid { cents_left, risk })
}

embergrid_guest::export!(withdraw);
