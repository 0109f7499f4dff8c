//! Verifications: their schedule, and the records that the catalog keeps of them.

use embergrid_api::{
    report::{
        job::JobState,
        verification::{Check, Difference},
    },
    resource::map::MapSpec,
};
use embergrid_types::{JobId, PartitionId, Timestamp};

use super::placement::cluster;
use crate::{
    command::Command,
    job::{JobChange, JobPart, NewJob, verification::FeatureFindings},
    limits::{MAX_JOBS, MAX_VERIFICATIONS_OF_A_MAP},
    state::Catalog,
};

const HOUR_MS: i64 = 3_600_000;

fn apply(catalog: &mut Catalog, map: &str, verify: &str) {
    let text = format!(
        "format = 1
        map = '{map}'
        key = {{ name = 'id', type = 'i64', affinity = 'card' }}
        columns = [{{ name = 'card', type = 'str' }}, {{ name = 'time', type = 'timestamp' }}]
        [rolling]
        entity = 'card'
        time = 'time'
        features = [{{ name = 'n', agg = 'count', over = '1h' }}]
        verify = {{ {verify} }}"
    );
    catalog.apply(&Command::apply_map(&MapSpec::parse_file("map.toml", &text).unwrap())).unwrap();
}

fn due(catalog: &Catalog, map: &str, at_ms: i64) -> Option<NewJob> {
    catalog.due_verification(catalog.map(map).unwrap(), Timestamp(at_ms))
}

fn start_due(catalog: &mut Catalog, map: &str, at_ms: i64) -> JobId {
    catalog.apply(&Command::StartJob(due(catalog, map, at_ms).unwrap())).unwrap();
    catalog.jobs().last().unwrap().id
}

/// Reports both stages, each with one difference, and each twice.
fn finish(catalog: &mut Catalog, job: JobId) {
    for (round, check) in [(0, Check::Rows), (1, Check::States)] {
        let example =
            Difference { entity: "ann".into(), key: None, served: "1".into(), recomputed: "2".into() };
        let found =
            FeatureFindings { compared: 4, differing: 1, examples: vec![example], ..Default::default() };
        let mut parts = Vec::from_iter((0..catalog.partition_count).map(PartitionId).map(JobPart::new));
        parts[0].findings.add(check, "n", &found);
        for parts in [&parts[..1], &parts[..1], &parts[1..]] {
            catalog
                .apply(&Command::Job(job, JobChange::Progress(round, parts.to_vec()), Timestamp(0)))
                .unwrap();
        }
    }
    assert_eq!(catalog.job(job).unwrap().state, JobState::Done);
}

#[test]
fn the_first_is_due_at_once_and_the_next_at_its_time_once_that_has_ended() {
    let mut catalog = cluster(3, 7, 1, 1);
    apply(&mut catalog, "payments", "max_share = 0.1");
    assert_eq!(due(&catalog, "payments", 0), None);

    apply(&mut catalog, "payments", "every = '1d', at = '02:00'");
    let job = start_due(&mut catalog, "payments", 5 * HOUR_MS);
    assert_eq!(due(&catalog, "payments", 26 * HOUR_MS), None);

    finish(&mut catalog, job);
    assert_eq!(due(&catalog, "payments", 26 * HOUR_MS - 1), None);
    assert!(due(&catalog, "payments", 26 * HOUR_MS).is_some());
}

#[test]
fn the_verifications_of_one_map_displace_no_other_jobs() {
    let mut catalog = cluster(3, 7, 1, 1);
    apply(&mut catalog, "rare", "every = '365d'");
    apply(&mut catalog, "often", "every = '1h'");
    let rare = start_due(&mut catalog, "rare", 0);
    finish(&mut catalog, rare);

    for hour in 0..=MAX_JOBS as i64 {
        let job = start_due(&mut catalog, "often", hour * HOUR_MS);
        finish(&mut catalog, job);
    }
    assert!(catalog.job(rare).is_ok());
    assert_eq!(catalog.jobs().count(), 1 + MAX_VERIFICATIONS_OF_A_MAP);
}

#[test]
fn a_purge_removes_the_examples_and_keeps_the_shares() {
    let mut catalog = cluster(3, 7, 1, 1);
    apply(&mut catalog, "payments", "every = '1h'");
    let job = start_due(&mut catalog, "payments", 0);
    finish(&mut catalog, job);
    let found = |catalog: &Catalog| {
        let findings = catalog.job(job).unwrap().findings.iter();
        Vec::from_iter(
            findings.map(|(check, _, found)| (check, found.compared, found.share(), found.examples.len())),
        )
    };
    assert_eq!(found(&catalog), [(Check::Rows, 4, 0.25, 1), (Check::States, 4, 0.25, 1)]);

    catalog.begin_purge(catalog.map("payments").unwrap().id);
    assert_eq!(found(&catalog), [(Check::Rows, 4, 0.25, 0), (Check::States, 4, 0.25, 0)]);
}
