//! Builds the texts for the `detail` field of audit records.
//!
//! A request names a model or a processor by a reference whose meaning can change, such as an alias. These
//! functions look up the exact version and digest in the catalog, so that the log shows which code has run.
//! SQL is recorded without its literals, which may be values of rows.
//!
//! A *binding* ties a model to a map, and each of its definitions is a numbered *revision*. A *processor* is
//! a WebAssembly module that changes a row. An *apply* creates or changes such resources.

use embergrid_api::resource::{
    Applied, Json, Spec, binding::BindingSpec, map::MapSpec, model::ModelSpec, processor::ProcessorSpec,
    sink::SinkSpec,
};
use embergrid_catalog::{Binding, Catalog, RowUpdate};
use embergrid_definitions::expr::{Predicate, mask_literals};
use embergrid_types::{Digest, JobId, Timestamp, shown_name};

/// Describes the rows that a condition selects. The condition must have compiled.
pub(crate) fn rows(condition: Option<&str>) -> String {
    match condition.filter(|text| !text.trim().is_empty()) {
        Some(text) => format!("where {}", mask_literals(text)),
        None => "all rows".to_owned(),
    }
}

/// A version of a model or a processor.
pub(crate) fn version(name: &str, number: u32, digest: Digest) -> String {
    format!("{name}@{number} ({digest})")
}

/// The version of a model that a reference selects.
pub(crate) fn model(catalog: &Catalog, reference: &str) -> Option<String> {
    catalog.select_model(reference).ok().map(|one| version(&one.name, one.version, one.digest))
}

/// The version of a processor that a reference selects.
pub(crate) fn processor(catalog: &Catalog, reference: &str) -> Option<String> {
    catalog.processors().select(reference).ok().map(|one| version(&one.name, one.version, one.module.digest))
}

/// Describes one revision of a binding by its number, its model and the digest of its spec.
fn revision(catalog: &Catalog, binding: &Binding) -> String {
    let model = catalog.model_of(binding).ok().flatten();
    let model = model.map(|one| format!(" with {}", version(&one.name, one.version, one.digest)));
    let spec = Digest::of(Json::of(&binding.spec).to_string().as_bytes());
    format!("revision {}{}, spec {spec}", binding.revision, model.unwrap_or_default())
}

/// The bindings that follow an alias of a model, each with its revision.
pub(crate) fn followers(catalog: &Catalog, model: &str, alias: &str) -> Vec<String> {
    let reference = format!("{model}@{alias}");
    let following = catalog
        .bindings()
        .filter(|binding| binding.spec.model.as_ref().is_some_and(|model| model.to_string() == reference));
    following.map(|binding| format!("binding {} at revision {}", binding.name, binding.revision)).collect()
}

/// Describes the stable revision of a binding, and the candidate that is being tried beside it, if any.
pub(crate) fn revisions(catalog: &Catalog, name: &str) -> Vec<String> {
    let stable = catalog.binding(name).ok().map(|binding| revision(catalog, binding));
    let candidate =
        catalog.candidate(name).map(|one| format!("candidate {}", revision(catalog, &one.binding)));
    stable.into_iter().chain(candidate).collect()
}

/// The outcome of an apply, the digest of the spec, and the versions or rows that it refers to in the catalog
/// `after` it.
pub(crate) fn applied(after: &Catalog, Applied { resource, outcome, .. }: &Applied) -> Vec<String> {
    let name = &resource.name;
    let spec = &resource.spec;
    let mut details =
        vec![outcome.name().to_owned(), format!("spec {}", Digest::of(spec.to_string().as_bytes()))];

    match resource.kind.as_str() {
        BindingSpec::KIND => details.extend(revisions(after, name)),
        ModelSpec::KIND => {
            let aliases = spec.parse::<ModelSpec>().into_iter().flat_map(|spec| spec.aliases);
            for (alias, number) in aliases {
                details.extend(model(after, &format!("{name}@{number}")));
                details.extend(followers(after, name, &alias));
            }
        }
        ProcessorSpec::KIND => {
            let aliases = spec.parse::<ProcessorSpec>().into_iter().flat_map(|spec| spec.aliases);
            details.extend(aliases.filter_map(|(_, number)| processor(after, &format!("{name}@{number}"))));
        }
        SinkSpec::KIND => {
            details.extend(after.sinks().get(name).map(|sink| rows(sink.spec.condition.as_deref())))
        }
        _ => {}
    }
    details
}

/// The columns of an applied map that lose their stored values.
pub(crate) fn lost_values(
    before: &Catalog,
    after: &Catalog,
    Applied { resource, .. }: &Applied,
) -> Vec<String> {
    if resource.kind != MapSpec::KIND {
        return Vec::new();
    }
    let (Ok(old), Ok(new)) = (before.map(&resource.name), after.map(&resource.name)) else {
        return Vec::new();
    };
    if old.id != new.id {
        return vec!["recreated while empty".to_owned()];
    }

    let describe = |name: &str| {
        let is_redefined = new.schema().is_some_and(|schema| schema.column(name).is_some());
        format!("{} {}", if is_redefined { "redefines" } else { "drops" }, shown_name(name))
    };
    new.dropped_since(old).into_iter().map(describe).collect()
}

/// The revisions or the versions that are deleted with a resource, given the catalog `before` that.
pub(crate) fn deleted(before: &Catalog, kind: &str, name: &str) -> Vec<String> {
    match kind {
        BindingSpec::KIND => revisions(before, name),
        ModelSpec::KIND => {
            let versions = before.model_versions().filter(|one| one.name == name);
            versions.map(|one| version(name, one.version, one.digest)).collect()
        }
        ProcessorSpec::KIND => {
            let versions = before.processors().versions().filter(|one| one.name == name);
            versions.map(|one| version(name, one.version, one.module.digest)).collect()
        }
        _ => Vec::new(),
    }
}

/// The update and the rows of a requested job. SQL that does not compile is left out.
pub(crate) fn job_request(
    catalog: &Catalog,
    map: &str,
    update: Option<&RowUpdate>,
    condition: Option<&str>,
    now: Timestamp,
) -> Vec<String> {
    let Ok(map) = catalog.map(map) else { return Vec::new() };
    let update = update.and_then(|update| match update {
        RowUpdate::Invoke(call) => Some(call.processor.clone()),
        RowUpdate::Set(text) => map.parse_update(text, now).is_ok().then(|| mask_literals(text)),
    });

    let scope = map.scope().with_now(Some(now));
    let compiles = condition.is_none_or(|text| Predicate::parse(text, &scope).is_ok());
    update.into_iter().chain(compiles.then(|| rows(condition))).collect()
}

/// The id of a job, and the processor or the revision that it runs.
pub(crate) fn job(catalog: &Catalog, id: JobId) -> Vec<String> {
    let code = catalog.job(id).ok().and_then(|job| match job.invocation() {
        Some(call) => processor(catalog, &call.processor),
        None => catalog.bindings().find(|one| Some(one.id) == job.binding).map(|one| revision(catalog, one)),
    });
    std::iter::once(format!("job {id}")).chain(code).collect()
}
