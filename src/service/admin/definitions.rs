//! Maps and bindings.

use futures_util::FutureExt;

use super::describe;
use crate::{Caller, Service, size};
use embergrid_base::{
    row::schema_file::{self, MapFile},
    types::{Error, Result},
};
use embergrid_client::wire::v1;
use embergrid_core::catalog::{Action, BindingFile, Command};

impl Service {
    /// Creates or alters a map by the text of a schema file; a plain map without one.
    pub async fn create_map(
        &self,
        caller: &Caller,
        name: &str,
        schema: Option<&str>,
    ) -> Result<v1::MapDescription> {
        let act = caller.begin("Admin/CreateMap", Action::Define(name), name)?;
        let work = async {
            let outcome = self.define_map(caller, map_file(name, schema)?).await?;
            let map = describe::named_map(&self.grid.catalog(), &self.grid.view(), name)?;
            Ok(describe::with_outcome(map, outcome))
        };
        self.perform(act, work.boxed()).await
    }

    /// Drops a map with all its rows.
    pub async fn drop_map(&self, caller: &Caller, name: &str) -> Result<()> {
        let act = caller.begin("Admin/DropMap", Action::Define(name), name)?;
        self.propose(act, Command::DropMap { name: name.to_owned() }).await.map(drop)
    }

    /// The maps that the caller may see.
    pub fn list_maps(&self, caller: &Caller) -> Result<Vec<v1::MapDescription>> {
        caller.check("Admin/ListMaps", Action::Connect)?;
        let (catalog, view) = (self.grid.catalog(), self.grid.view());
        let maps = catalog.maps().filter(|map| caller.may(Action::Describe(&map.name)));
        maps.map(|map| describe::map(&catalog, &view, map)).collect()
    }

    /// The definition of a map.
    pub fn describe_map(&self, caller: &Caller, name: &str) -> Result<v1::MapDescription> {
        caller.check("Admin/DescribeMap", Action::Describe(name))?;
        let catalog = self.grid.catalog();
        // Clients keep the id, which may name another map after an aborted restore.
        if catalog.restoring.is_some() {
            self.map(name)?;
        }
        describe::named_map(&catalog, &self.grid.view(), name)
    }

    /// Creates or replaces a binding, and counts the stored rows that it has not scored.
    pub async fn apply_binding(&self, caller: &Caller, file: BindingFile) -> Result<v1::ApplyBindingReply> {
        let act = caller.begin("Admin/ApplyBinding", Action::Define(&file.map), &file.name)?;
        self.perform(act, self.bind(caller, file).boxed()).await
    }

    async fn bind(&self, caller: &Caller, file: BindingFile) -> Result<v1::ApplyBindingReply> {
        let name = file.name.clone();
        // Writers get the scores, so a binding runs the model on any input.
        caller.check("Admin/ApplyBinding", Action::Predict(&file.model.name))?;
        // It replaces the one of its name, which may score another map.
        if let Ok(present) = self.grid.catalog().binding(&name) {
            caller.check_indirect("Admin/ApplyBinding", Action::Define(&present.file.map))?;
        }
        self.grid.propose(Command::ApplyBinding(file)).await?;
        let binding = self.grid.catalog().binding(&name)?.clone();
        // Rows that were stored before have no score of it.
        let unscored = match caller.may(Action::Read(&binding.file.map)) {
            true => size::count_unscored(&self.grid, binding.map, binding.id).await,
            false => Ok(0),
        };
        let unscored = unscored
            .map_err(|error| error.within("the binding is applied, but stored rows were not counted"))?;
        Ok(v1::ApplyBindingReply { binding: Some(describe::binding(&binding)), unscored })
    }

    /// The bindings of the maps that the caller may see.
    pub fn list_bindings(&self, caller: &Caller) -> Result<Vec<v1::BindingDescription>> {
        caller.check("Admin/ListBindings", Action::Connect)?;
        let catalog = self.grid.catalog();
        let bindings = catalog.bindings().filter(|binding| caller.may(Action::Describe(&binding.file.map)));
        Ok(bindings.map(|binding| describe::binding(binding)).collect())
    }

    /// Deletes a binding.
    pub async fn delete_binding(&self, caller: &Caller, name: &str) -> Result<()> {
        let map = self.grid.catalog().binding(name)?.file.map.clone();
        let act = caller.begin_indirect("Admin/DeleteBinding", Action::Define(&map), name)?;
        self.propose(act, Command::DeleteBinding { name: name.to_owned() }).await.map(drop)
    }
}

fn map_file(name: &str, schema: Option<&str>) -> Result<MapFile> {
    let Some(text) = schema else { return Ok(MapFile::plain(name)) };
    let file = schema_file::parse("schema", text)?;
    if file.map != name {
        return Err(Error::invalid(format!("the schema is of the map `{}`, not `{name}`", file.map))
            .hint("names given in a file and beside it must agree"));
    }
    Ok(file)
}
