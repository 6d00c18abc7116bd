//! One topic's trouble must not delay the others.

use super::*;

const HEALTHY: u64 = 0;

fn several_topics() -> World {
    let mut world = World::adaptive(64);
    world.queues.has_several_topics = true;
    world.queues.pauses_by_topic = true;
    world
}

fn with_shedding() -> World {
    let mut world = World { republishes: false, ..several_topics() };
    let room = Window { records: 1000, bytes: usize::MAX };
    world.queues.shedding = Some(Shedding { room, patience: 10 * TIMEOUT, harmless_records: 1 });
    world
}

fn keys_of(topic: u64, count: u64) -> impl Iterator<Item = u64> {
    (0..count).map(move |key| topic * KEYS_PER_TOPIC + key)
}

fn only_one_topic_answers(key: u64, now: Moment) -> Moment {
    if key / KEYS_PER_TOPIC == HEALTHY { now } else { now.after(2 * TIMEOUT) }
}

/// Writes an event of the healthy topic each second, and returns the longest wait.
fn longest_wait(world: &mut World, events: u64) -> Duration {
    let mut longest = Duration::ZERO;
    for key in keys_of(HEALTHY, events) {
        let next_at = world.now.after(Duration::from_secs(1));
        world.serve(only_one_topic_answers, |world| world.now >= next_at);
        let number = world.keys.len() as u64;
        world.write([key]);
        world.serve(only_one_topic_answers, |world| world.stored.contains(&number));
        longest = longest.max(world.now.since(next_at));
    }
    longest
}

#[test]
fn hanging_topic_delays_no_other() {
    for is_limit_at_max in [false, true] {
        let mut world = several_topics();
        if is_limit_at_max {
            world.write(keys_of(HEALTHY, 500));
            world.serve(|_, now| now, |world| world.unsettled.is_empty());
        }
        world.write(keys_of(1, 200));
        let longest = longest_wait(&mut world, 30);
        assert!(longest <= STUCK_AFTER + 2 * TICK, "{longest:?}");
    }
}

#[test]
fn hundred_hanging_topics_delay_another_by_at_most_two_timeouts() {
    let mut world = several_topics();
    for topic in 1..=100 {
        world.write(keys_of(topic, 3));
    }
    longest_wait(&mut world, 3);
    let longest = longest_wait(&mut world, 20);
    assert!(longest <= 2 * TIMEOUT, "{longest:?}");
}

#[test]
fn pause_of_one_topic_concerns_only_that_topic_if_it_has_its_own_address() {
    for (pauses_by_topic, delivered) in [(true, 100), (false, 0)] {
        let mut world = several_topics();
        world.queues.pauses_by_topic = pauses_by_topic;
        let server = |key| (key >= KEYS_PER_TOPIC).then_some(ErrorKind::Throttled(Duration::from_secs(30)));
        world.write(keys_of(1, 100));
        world.run(1, server);
        let attempts = world.attempts;
        world.write(keys_of(HEALTHY, 100));
        world.run(200, server);
        assert_eq!((world.stored.len() as u64, world.attempts - attempts), (delivered, delivered));
    }
}

#[test]
fn throttled_topic_does_not_lower_the_limit_of_the_others() {
    let mut world = several_topics();
    world.write(keys_of(HEALTHY, 500));
    world.run(30, |_| None);
    world.write(keys_of(1, 300).chain(keys_of(HEALTHY, 2000)));
    world.run(80, |key| (key >= KEYS_PER_TOPIC).then_some(ErrorKind::Throttled(Duration::ZERO)));
    assert_eq!((world.queues.limit.current(), world.stored.len()), (64, 2500));
}

#[test]
fn single_worker_gets_no_more_duplicates_from_twenty_topics() {
    for work in [10, 30, 100] {
        let attempts = |has_several_topics| {
            let mut world = World::adaptive(64);
            world.queues.has_several_topics = has_several_topics;
            world.write((0..500).map(|key| key + key % 20 * KEYS_PER_TOPIC));
            let mut idle_at = world.now;
            let worker = |_, now: Moment| {
                idle_at = idle_at.max(now).after(TICK * work);
                idle_at
            };
            world.serve(worker, |world| world.unsettled.is_empty());
            world.attempts
        };
        let [alone, shared] = [false, true].map(attempts);
        assert!(shared * 100 <= alone * 105, "{work}: {shared} attempts instead of {alone}");
    }
}

#[test]
fn stuck_topic_gives_its_records_back_once_it_is_in_the_way() {
    for (records, is_given_back_early) in [(600, true), (100, false)] {
        let mut world = with_shedding();
        world.write(keys_of(1, records));
        longest_wait(&mut world, 4);
        assert_eq!(world.given_back.len() as u64, if is_given_back_early { records } else { 0 });
        longest_wait(&mut world, 30);
        assert_eq!((world.given_back.len() as u64, world.queues.held), (records, 0));
    }
}

#[test]
fn topics_that_only_wait_for_their_turn_give_nothing_back() {
    let mut world = with_shedding();
    world.write((0..3000).map(|topic| topic * KEYS_PER_TOPIC));
    let is_done = |world: &World| world.stored.len() + world.given_back.len() >= 3000;
    world.serve(|_, now| now.after(Duration::from_millis(400)), is_done);
    assert!(world.now.elapsed() > Duration::from_secs(10), "the last topics must have waited for long");
    assert_eq!((world.given_back.len(), world.stored.len()), (0, 3000));
}

#[test]
fn outage_of_all_topics_gives_nothing_back() {
    let mut world = with_shedding();
    world.write(keys_of(1, 600).chain(keys_of(2, 600)));
    world.serve(only_one_topic_answers, |world| world.now.elapsed() > 20 * TIMEOUT);
    assert!(world.given_back.is_empty());
}

#[test]
fn outage_of_more_topics_than_requests_gives_nothing_back_although_each_has_worked() {
    let mut world = with_shedding();
    let write_to_all = |world: &mut World, keys| world.write((1..=200).flat_map(|topic| keys_of(topic, keys)));
    write_to_all(&mut world, 1);
    world.serve(|_, now| now, |world| world.unsettled.is_empty());
    write_to_all(&mut world, 4);
    world.serve(only_one_topic_answers, |world| world.now.elapsed() > 40 * TIMEOUT);
    assert!(world.given_back.is_empty());
}

#[test]
fn record_that_arrives_after_it_was_given_back_is_not_sent_again() {
    let mut world = with_shedding();
    world.write(keys_of(1, 600));
    let late = |_, now: Moment| now.after(TIMEOUT - 10 * TICK);
    world.serve(late, |world| world.now.elapsed() > 2 * TIMEOUT);
    assert!(world.given_back.len() == 600 && !world.stored.is_empty());
    world.republishes = true;
    world.serve(|_, now| now, |world| world.unsettled.is_empty());
    assert_eq!(world.attempts, 600);
}
