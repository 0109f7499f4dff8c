//! Permissions: what the client of a pipeline may do with the rows of each map.

use super::operation::{Operation, no_map};
use crate::access::Caller;
use embergrid_base::types::{MapId, Result};
use embergrid_client::wire::v1::{PutMode, op::Verb};
use embergrid_core::{catalog::Action, partition::View};
use embergrid_node::runtime::Grid;

/// The permissions of one client. They stay as they are for as long as its streams live.
pub(super) struct Permissions {
    caller: Caller,
    /// Those of the map that was used last.
    last: Option<(MapId, MapPermissions)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MapPermissions {
    read: bool,
    write: bool,
}

/// What an operation needs to be allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Read,
    Write,
    /// Both: its answer tells what was there.
    Update,
}

impl Permissions {
    pub(super) fn of(caller: &Caller) -> Self {
        Permissions { caller: caller.clone(), last: None }
    }

    /// Whether operations have to be checked: in a cluster without users they have not.
    pub(super) fn are_limited(&self) -> bool {
        self.caller.user().is_some()
    }

    /// Refuses an operation that the client may not make, and has its answer withhold what the client may not read.
    pub(super) fn restrict(&mut self, grid: &Grid, view: &View, operation: &mut Operation<'_>) -> Result<()> {
        let permissions = match self.last {
            Some((map, permissions)) if map == operation.map => permissions,
            _ => self.look_up(grid, view, operation.map)?,
        };
        let need = need(&operation.verb);
        if !permissions.allow(need) {
            let map = view.maps.get(&operation.map).ok_or_else(|| no_map(grid, operation.map))?;
            self.caller.check_indirect(operation.kind().name(), need.action(&map.map.name))?;
        }
        if !permissions.read && withhold_old(&mut operation.verb) {
            // What is forwarded has to be encoded anew.
            operation.encoded = None;
        }
        Ok(())
    }

    fn look_up(&mut self, grid: &Grid, view: &View, id: MapId) -> Result<MapPermissions> {
        let name = &view.maps.get(&id).ok_or_else(|| no_map(grid, id))?.map.name;
        let permissions = MapPermissions {
            read: self.caller.may(Action::Read(name)),
            write: self.caller.may(Action::Write(name)),
        };
        self.last = Some((id, permissions));
        Ok(permissions)
    }
}

impl MapPermissions {
    fn allow(self, need: Need) -> bool {
        match need {
            Need::Read => self.read,
            Need::Write => self.write,
            Need::Update => self.read && self.write,
        }
    }
}

impl Need {
    fn action(self, map: &str) -> Action<'_> {
        match self {
            Need::Read => Action::Read(map),
            Need::Write => Action::Write(map),
            Need::Update => Action::Update(map),
        }
    }
}

fn need(verb: &Verb) -> Need {
    match verb {
        Verb::Get(_) | Verb::Features(_) => Need::Read,
        Verb::Put(_) if verb.is_read() => Need::Read,
        Verb::Put(put) if [PutMode::Always as i32, PutMode::Rescore as i32].contains(&put.mode) => {
            Need::Write
        }
        Verb::Remove(remove) if remove.expected_version.is_none() => Need::Write,
        // A new time to live takes effect only on a row that is there, and the answer says so.
        Verb::Put(_) | Verb::Remove(_) | Verb::SetTtl(_) | Verb::Execute(_) | Verb::Patch(_) => Need::Update,
    }
}

/// Has the answer leave out the old row. Returns whether that is a change.
fn withhold_old(verb: &mut Verb) -> bool {
    match verb {
        Verb::Put(put) => std::mem::take(&mut put.want_old),
        Verb::Remove(remove) => std::mem::take(&mut remove.want_old),
        Verb::Get(_) | Verb::SetTtl(_) | Verb::Execute(_) | Verb::Patch(_) | Verb::Features(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_client::wire::v1;

    #[test]
    fn whatever_depends_on_the_row_that_is_there_takes_the_right_to_read() {
        let put = |mode: i32| Verb::Put(v1::PutOp { mode, ..Default::default() });
        let remove = |expected_version| Verb::Remove(v1::RemoveOp { expected_version, ..Default::default() });
        assert_eq!(need(&put(0)), Need::Write);
        // One that this node does not know is a condition all the same.
        for mode in [1, 2, 3, 77, -1] {
            assert_eq!(need(&put(mode)), Need::Update, "{mode}");
        }
        assert_eq!((need(&remove(None)), need(&remove(Some(0)))), (Need::Write, Need::Update));
        assert_eq!(need(&Verb::SetTtl(v1::TtlOp::default())), Need::Update);
        assert_eq!(need(&Verb::Execute(v1::ExecuteOp::default())), Need::Update);
        assert_eq!(need(&Verb::Patch(v1::PatchOp::default())), Need::Update);
        assert_eq!(need(&Verb::Get(v1::GetOp::default())), Need::Read);
    }

    #[test]
    fn the_old_row_is_withheld_once() {
        for mut verb in [
            Verb::Put(v1::PutOp { want_old: true, ..Default::default() }),
            Verb::Remove(v1::RemoveOp { want_old: true, ..Default::default() }),
        ] {
            assert!(withhold_old(&mut verb) && !withhold_old(&mut verb));
        }
    }
}
