//! PURE: what a node says in its log of maps, models and bindings that have changed.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_core::catalog::{Binding, Catalog, Model};

/// What has changed between two catalogs, a line each. Of a cluster that the node did not know before, nothing is new.
pub(super) fn changes(before: &Catalog, after: &Catalog) -> Vec<String> {
    if !before.is_founded() || before.version == after.version {
        return Vec::new();
    }
    let mut lines = Vec::new();
    maps(before, after, &mut lines);
    models(before, after, &mut lines);
    bindings(before, after, &mut lines);
    lines
}

fn maps(before: &Catalog, after: &Catalog, lines: &mut Vec<String>) {
    let dropped = before.maps().filter(|map| after.map_by_id(map.id).is_none());
    lines.extend(dropped.map(|map| format!("the map `{}` was dropped, with all its rows", map.name)));
    let created = after.maps().filter(|map| before.map_by_id(map.id).is_none());
    lines.extend(created.map(|map| format!("the map `{}` was created", map.name)));
    let altered = after.maps().filter(|map| before.map_by_id(map.id).is_some_and(|known| known != *map));
    lines.extend(altered.map(|map| format!("the map `{}` was altered", map.name)));
    for map in after.maps() {
        let (Some(known), Some(rolling)) = (before.map_by_id(map.id), &map.rolling) else { continue };
        let retired = known
            .rolling
            .iter()
            .flat_map(|known| known.active())
            .filter(|feature| rolling.is_retired(&feature.name));
        lines.extend(
            retired.map(|feature| {
                format!("the rolling feature `{}` of `{}` was retired", feature.name, map.name)
            }),
        );
    }
}

fn models(before: &Catalog, after: &Catalog, lines: &mut Vec<String>) {
    let dropped = before.models().keys().filter(|name| !after.models().contains_key(*name));
    lines.extend(dropped.map(|name| format!("the model `{name}` was removed, with all its versions")));
    let none = Model::default();
    for (name, model) in after.models() {
        let known = before.models().get(name).map_or(&none, |known| &**known);
        let versions = |of: &Model, but: &Model| -> Vec<u32> {
            of.versions().keys().copied().filter(|version| !but.versions().contains_key(version)).collect()
        };
        let deployed = versions(model, known).into_iter();
        lines.extend(deployed.map(|version| format!("version {version} of the model `{name}` was deployed")));
        let removed = versions(known, model).into_iter();
        lines.extend(removed.map(|version| format!("version {version} of the model `{name}` was removed")));
        let moved = model.aliases().iter().filter(|(alias, to)| known.aliases().get(*alias) != Some(*to));
        lines.extend(
            moved.map(|(alias, to)| format!("the alias `{name}@{alias}` is version {to} from now on")),
        );
    }
}

fn bindings(before: &Catalog, after: &Catalog, lines: &mut Vec<String>) {
    let named = |catalog: &Catalog| -> BTreeMap<String, Arc<Binding>> {
        catalog.bindings().map(|binding| (binding.file.name.clone(), Arc::clone(binding))).collect()
    };
    let (known, present) = (named(before), named(after));
    let deleted = known.keys().filter(|name| !present.contains_key(*name));
    lines.extend(deleted.map(|name| format!("the binding `{name}` was deleted")));
    let applied = present.iter().filter(|(name, binding)| known.get(*name) != Some(*binding));
    lines.extend(applied.map(|(name, binding)| {
        let (map, model) = (&binding.file.map, &binding.file.model);
        format!("the binding `{name}` scores `{map}` with `{model}`, version {}", binding.model_version)
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::{
        row::schema_file,
        types::{Digest, NodeId},
    };
    use embergrid_core::catalog::{
        BindingFile, Command, ElementKind, Founding, InputSignature, MapFile, ModelKind, ModelVersion, Node,
        NullPolicy, OutputRole, OutputSignature,
    };

    const SCHEMA: &str = r#"
        format = 1
        map = "payments"
        kind = "feature"
        key = { name = "id", type = "i64" }
        columns = [{ name = "amount", type = "f64" }]
        scores = [{ name = "fraud", type = "f32" }]
    "#;
    const BINDING: &str = r#"
        format = 1
        name = "fraud"
        map = "payments"
        model = "trees@champion"
        [outputs]
        fraud = "score"
    "#;

    fn founded() -> Catalog {
        let node = Node {
            id: NodeId(1),
            name: "n1".into(),
            address: "a:1".into(),
            peer_address: "a:2".into(),
            ..Node::default()
        };
        let mut catalog = Catalog::default();
        catalog.apply(&Command::Found(Founding::alone(9, 3, node))).expect("a founding");
        catalog
    }

    fn version(version: u32) -> Command {
        let input = InputSignature {
            name: "X".into(),
            kind: ElementKind::F32,
            width: 1,
            features: vec!["amount".into()],
            null: NullPolicy::Reject,
            missing: None,
            categories: Vec::new(),
        };
        let output =
            OutputSignature::new("score", ElementKind::F32, OutputRole::Prediction, vec!["score".into()]);
        let version = ModelVersion {
            name: "trees".into(),
            version,
            digest: Digest::of(&[version as u8]),
            kind: ModelKind::Onnx,
            bytes: 1,
            inputs: vec![input],
            outputs: vec![output],
        };
        Command::AddModel { version, alias: None }
    }

    /// What a node says after one command.
    fn said(catalog: &mut Catalog, command: Command) -> Vec<String> {
        let before = catalog.clone();
        catalog.apply(&command).expect("a command that fits");
        changes(&before, catalog)
    }

    #[test]
    fn each_change_of_a_definition_is_a_line() {
        let mut catalog = founded();
        assert_eq!(changes(&Catalog::default(), &catalog), [""; 0]);
        let schema = schema_file::parse("schema", SCHEMA).expect("a schema");
        assert_eq!(said(&mut catalog, Command::CreateMap(schema)), ["the map `payments` was created"]);
        assert_eq!(said(&mut catalog, version(1)), ["version 1 of the model `trees` was deployed"]);
        let alias = |version| Command::SetAlias { model: "trees".into(), alias: "champion".into(), version };
        assert_eq!(said(&mut catalog, alias(1)), ["the alias `trees@champion` is version 1 from now on"]);
        let binding = BindingFile::parse("binding", BINDING).expect("a binding");
        assert_eq!(
            said(&mut catalog, Command::ApplyBinding(binding)),
            ["the binding `fraud` scores `payments` with `trees@champion`, version 1"]
        );
        said(&mut catalog, version(2));
        assert_eq!(
            said(&mut catalog, alias(2)),
            [
                "the alias `trees@champion` is version 2 from now on",
                "the binding `fraud` scores `payments` with `trees@champion`, version 2"
            ]
        );
        let remove = Command::RemoveModel { model: "trees".into(), version: 1 };
        assert_eq!(said(&mut catalog, remove), ["version 1 of the model `trees` was removed"]);
        let delete = Command::DeleteBinding { name: "fraud".into() };
        assert_eq!(said(&mut catalog, delete), ["the binding `fraud` was deleted"]);
        assert_eq!(
            said(&mut catalog, Command::DropMap { name: "payments".into() }),
            ["the map `payments` was dropped, with all its rows"]
        );
        said(&mut catalog, Command::CreateMap(MapFile::plain("notes")));
        // A map of the same name is another one.
        let (before, mut after) = (catalog.clone(), catalog);
        said(&mut after, Command::DropMap { name: "notes".into() });
        said(&mut after, Command::CreateMap(MapFile::plain("notes")));
        assert_eq!(changes(&before, &after).len(), 2);
    }
}
