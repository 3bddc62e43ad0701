//! A link against owners that fall silent, talk nonsense, stop, come back or never answer.

use super::wire::{BundleRequest, FromOwner, Reader, ToOwner, write};
use super::{Handled, Link, RemotePending, Sent, server};
use crate::cluster::tests_support::{
    Here, Owner, PATIENCE, SILENCE_MAX, account, at_version, command, frame, handle, note,
    outcome_text,
};
use crate::partition::{BundleError, Bundled, Command, CommandError, HeldUntilAnswered, WhenFull};
use bytes::BytesMut;
use quokka_core::{Member, NodeId};
use std::borrow::Cow;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

const LONG: Duration = Duration::from_secs(10);

/// Something to be kept, and how to see whether it still is.
fn kept() -> (HeldUntilAnswered, Weak<()>) {
    let held = Arc::new(());
    let seen = Arc::downgrade(&held);
    (Some(Box::new(held)), seen)
}

async fn try_send(
    link: &Link,
    command: Command,
    timeout: Duration,
    kept: HeldUntilAnswered,
) -> Sent {
    match link.session().await {
        Some(session) => {
            session.send(&account(), command, WhenFull::Wait, timeout, None, kept).await.unwrap()
        }
        None => Sent::Returned { command, kept },
    }
}

async fn send(link: &Link, command: Command) -> RemotePending {
    match try_send(link, command, LONG, None).await {
        Sent::Forwarded(waiting) => waiting,
        Sent::Returned { command, .. } => panic!("{} is not forwarded", command.command_id),
    }
}

async fn answers(waiting: Vec<RemotePending>) -> Vec<(String, Option<String>)> {
    let mut answers = Vec::new();
    for waiting in waiting {
        let Handled { result, by } = waiting.answer().await;
        answers.push((outcome_text(&result), by.map(|by| by.to_string())));
    }
    answers
}

/// How `a`, `b`, `c` … noted one after another are answered, by whom, where every one is the first
/// of its id.
fn noted(by: Option<&str>, texts: &[&str]) -> Vec<(String, Option<String>)> {
    texts
        .iter()
        .enumerate()
        .map(|(before, text)| (format!("{} \"{text}\" First", before + 1), by.map(str::to_owned)))
        .collect()
}

#[tokio::test]
async fn answers_come_in_any_order() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let mut session = owner.session().await;
    let waiting = vec![
        send(&link, note("e", "a")).await,
        send(&link, note("e", "b")).await,
        send(&link, note("e", "c")).await,
    ];
    let there = here.another_node();
    let mut done = Vec::new();
    for _ in 0..3 {
        let request = session.command().await;
        done.push((handle(&there, &request).await, request));
    }
    for (result, request) in done.into_iter().rev() {
        session.answer(&request, result).await;
    }
    assert_eq!(answers(waiting).await, noted(Some("owner"), &["a", "ab", "abc"]));
}

/// What one command meets at its owner, such as a row that somebody has locked, concerns no other.
#[tokio::test]
async fn an_unlucky_command_leaves_the_link_to_the_others() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let mut session = owner.session().await;
    let waiting = vec![
        send(&link, note("e", "a")).await,
        send(&link, note("e", "b")).await,
        send(&link, note("e", "c")).await,
    ];
    let there = here.another_node();
    for error in [CommandError::Unavailable("locked".into()), CommandError::OutcomeUnknown] {
        let request = session.command().await;
        session.answer(&request, Err(error)).await;
    }
    let request = session.command().await;
    session.answer(&request, handle(&there, &request).await).await;
    let found: Vec<String> = answers(waiting)
        .await
        .into_iter()
        .map(|(text, by)| format!("{text} {}", by.unwrap_or_default()))
        .collect();
    assert_eq!(
        found,
        ["Unavailable(\"locked\") owner", "OutcomeUnknown owner", "1 \"c\" First owner"]
    );
}

/// Whatever an owner does instead of answering, its commands are handled here, each once, in the
/// order in which they came.
#[tokio::test]
async fn keys_decide_an_owner_that_does_not_answer_is_given_up() {
    for fault in ["silent", "cut", "ends", "half a frame", "garbage", "too long", "no database"] {
        let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
        let link = Link::start(owner.member.clone(), here.context.clone());
        let mut session = owner.session().await;
        let mut waiting = Vec::new();
        for id in ["a", "b", "c", "d"] {
            waiting.push(send(&link, note("e", id)).await);
        }
        let there = here.another_node();
        let requests = [session.command().await, session.command().await];
        // Two have happened there, and nobody here knows.
        for request in &requests {
            handle(&there, request).await.unwrap();
        }
        let answer = frame(&FromOwner::Answer {
            number: requests[0].number,
            result: Err(CommandError::OutcomeUnknown),
        });
        let silent = match fault {
            "silent" => Some(session),
            "ends" => None,
            "cut" => {
                session.cut().await;
                None
            }
            "half a frame" => {
                session.send(&answer[..answer.len() / 2]).await;
                session.cut().await;
                None
            }
            "garbage" => {
                session.send(&[0, 0, 0, 3, 0xff, 0xff, 0xff]).await;
                Some(session)
            }
            "too long" => {
                session.send(&[0xff; 64]).await;
                Some(session)
            }
            "no database" => {
                session.say(&FromOwner::NoStorage).await;
                Some(session)
            }
            other => panic!("{other}"),
        };
        let mut expected = noted(None, &["a", "ab", "abc", "abcd"]);
        for (text, _) in &mut expected[..2] {
            *text = text.replace("First", "Again");
        }
        assert_eq!(answers(waiting).await, expected, "{fault}");
        // The link is made again, and the owner's late answers to what it was asked before are
        // nobody's.
        let mut again = owner.session().await;
        if let Some(mut session) = silent {
            session.answer(&requests[1], handle(&there, &requests[1]).await).await;
        }
        let next = loop {
            match try_send(&link, note("e", "e"), LONG, None).await {
                Sent::Forwarded(waiting) => break waiting,
                Sent::Returned { .. } => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        let request = again.command().await;
        again.answer(&request, handle(&there, &request).await).await;
        assert_eq!(
            answers(vec![next]).await,
            [("5 \"abcde\" First".to_owned(), Some("owner".to_owned()))],
            "{fault}"
        );
    }
}

/// An owner that stood still wakes up and handles all that it was asked: whatever was
/// answered as certain meanwhile stays true.
#[tokio::test]
async fn keys_decide_an_owner_that_wakes_up_makes_nothing_untrue() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let mut session = owner.session().await;
    let waiting = [
        note("e", "a"),
        // The entity is past this version, and never returns to it.
        at_version(0, note("e", "past")),
        // It is not there yet.
        at_version(2, note("e", "early")),
        command("missing", "t", "tear"),
        command("e", "o", "open"),
    ];
    let mut sent = Vec::new();
    for command in waiting {
        sent.push(send(&link, command).await);
    }
    let mut requests = Vec::new();
    for _ in 0..5 {
        requests.push(session.command().await);
    }
    let answers_here: Vec<String> = answers(sent).await.into_iter().map(|(text, _)| text).collect();
    assert_eq!(
        answers_here,
        [
            "1 \"a\" First",
            "Failed(VersionMismatch { version: 1 })",
            "OutcomeUnknown",
            "OutcomeUnknown",
            // It may be deleted before the owner wakes up.
            "OutcomeUnknown",
        ]
    );
    // Meanwhile others go on; then it wakes up.
    let there = here.another_node();
    let mut others = requests[0].clone();
    others.command = note("e", "b");
    assert_eq!(outcome_text(&handle(&there, &others).await), "2 \"ab\" First");
    others.command = note("missing", "m");
    assert_eq!(outcome_text(&handle(&there, &others).await), "1 \"m\" First");
    let mut late = Vec::new();
    for request in &requests {
        late.push(outcome_text(&handle(&there, request).await));
    }
    assert_eq!(
        late,
        [
            "1 \"a\" Again",
            "Failed(VersionMismatch { version: 2 })",
            "3 \"abearly\" First",
            "2 null First",
            "Failed(EntityExists { version: 3 })",
        ],
        "only what was answered as unknown has happened after all"
    );
}

/// What the owner says that it did not take is handled here, and failures of that are certain.
#[tokio::test]
async fn what_a_stopping_owner_does_not_take_surely_did_not_happen_there() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let mut session = owner.session().await;
    let waiting =
        vec![send(&link, note("e", "a")).await, send(&link, command("missing", "t", "tear")).await];
    for _ in 0..2 {
        let request = session.command().await;
        session.answer(&request, Err(CommandError::ShuttingDown)).await;
    }
    assert_eq!(
        answers(waiting).await,
        [("1 \"a\" First".into(), None), ("Failed(EntityNotFound)".into(), None)]
    );
}

/// An owner that leaves still answers what it has; only then do later commands go their own way.
#[tokio::test]
async fn an_owner_that_leaves_finishes_what_it_has() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Arc::new(Link::start(owner.member.clone(), here.context.clone()));
    let mut session = owner.session().await;
    let waiting = send(&link, note("e", "a")).await;
    let request = session.command().await;
    session.say(&FromOwner::Leaving).await;
    let (later, sender) = (note("e", "b"), link.clone());
    let mut later = tokio::spawn(async move {
        loop {
            match try_send(&sender, later.clone(), LONG, None).await {
                Sent::Returned { command, .. } => return command.command_id.to_string(),
                // It was on its way already when the word came.
                Sent::Forwarded(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    });
    let wait = tokio::time::timeout(SILENCE_MAX / 2, &mut later).await;
    assert!(wait.is_err(), "a later command overtakes one that the owner still has");
    let there = here.another_node();
    session.answer(&request, handle(&there, &request).await).await;
    // Those that were on their way when the word came are answered, too.
    let rest = tokio::spawn(async move {
        loop {
            let request = session.command().await;
            session.answer(&request, handle(&there, &request).await).await;
        }
    });
    assert_eq!(answers(vec![waiting]).await, noted(Some("owner"), &["a"]));
    assert_eq!(tokio::time::timeout(PATIENCE, later).await.unwrap().unwrap(), "b");
    rest.abort();
}

/// An owner that is there but never answers costs its callers their time, and no more: nothing of
/// it stays behind.
#[tokio::test]
async fn bounded_an_owner_that_never_answers_holds_nothing_for_ever() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let session = owner.session().await;
    let gone = tokio::spawn(session.idle());
    let (held, seen) = kept();
    let sent = try_send(&link, note("e", "a"), Duration::from_millis(100), held).await;
    let Sent::Forwarded(waiting) = sent else { panic!("it is not forwarded") };
    assert!(seen.upgrade().is_some());
    assert_eq!(answers(vec![waiting]).await, [("OutcomeUnknown".into(), None)]);
    drop(link);
    // The link closes once all that is on its way is answered, or given up.
    tokio::time::timeout(PATIENCE, gone).await.expect("the link closes").unwrap();
    assert!(seen.upgrade().is_none());
}

/// What a command keeps is let go with its answer, whether or not anybody reads that, and wherever
/// it was handled.
#[tokio::test]
async fn what_is_kept_is_let_go_with_the_answer() {
    let (here, mut owner) = (Here::new(LONG).await, Owner::listen("owner").await);
    let link = Link::start(owner.member.clone(), here.context.clone());
    let mut session = owner.session().await;
    let mut unread = Vec::new();
    for is_answered_there in [true, false] {
        let (held, seen) = kept();
        let id = if is_answered_there { "a" } else { "b" };
        unread.push(try_send(&link, note("e", id), LONG, held).await);
        let request = session.command().await;
        assert!(seen.upgrade().is_some());
        match is_answered_there {
            true => session.answer(&request, handle(&here.another_node(), &request).await).await,
            false => session.say(&FromOwner::NoStorage).await,
        }
        let deadline = tokio::time::Instant::now() + PATIENCE;
        while seen.upgrade().is_some() {
            assert!(
                tokio::time::Instant::now() < deadline,
                "{id} is answered and still keeps something"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    assert_eq!(unread.len(), 2);
}

/// Nobody waits for an owner that could not be reached a moment ago.
#[tokio::test]
async fn an_owner_that_is_not_there_is_not_waited_for() {
    let here = Here::new(LONG).await;
    for url in ["http://127.0.0.1:1", "http://", "nothing"] {
        let link = Link::start(
            Member { id: NodeId::trusted("owner"), url: url.into() },
            here.context.clone(),
        );
        assert!(link.session().await.is_none(), "{url}");
    }
}

/// An owner that stood still for too long runs no bundle that it finds afterwards: its caller may
/// have heard from another node that it did not happen.
#[tokio::test]
async fn bundles_that_come_late_are_not_run() {
    let here = Here::new(LONG).await;
    for (silence_max, is_run) in [(6 * LONG, true), (Duration::ZERO, false)] {
        let (frames, taken) = mpsc::channel(4);
        let (answers, mut given) = mpsc::channel(4);
        let (_storage, is_ready) = watch::channel(true);
        let (node, stop) = (here.another_node(), CancellationToken::new());
        tokio::spawn(server::serve(node, taken, answers, is_ready, silence_max, stop));
        let command = note("e", if is_run { "a" } else { "b" });
        let commands = vec![Bundled { entity_type: account(), command, from: Vec::new() }];
        let request = BundleRequest { number: 1, timeout: LONG, trace_id: None, commands };
        let mut chunk = BytesMut::new();
        write(&mut chunk, &ToOwner::Bundle(Cow::Owned(request))).unwrap();
        frames.send(chunk.freeze()).await.unwrap();
        let mut reader = Reader::default();
        reader.take(&given.recv().await.unwrap());
        let Some(FromOwner::BundleAnswer { result, .. }) = reader.next().unwrap() else { panic!() };
        let is_late = matches!(result, Err(BundleError::Whole(CommandError::ShuttingDown)));
        assert_eq!((result.is_ok(), is_late), (is_run, !is_run));
    }
}

/// Frames name a refusal by its place in the enum, so nodes of other versions would answer with the
/// wrong one where a new one is put anywhere but last.
#[test]
fn refusals_keep_their_numbers() {
    use quokka_core::batch::{Failure, HandlerFault, HandlerFaultKind};
    let all = [
        Failure::Erased,
        Failure::UnknownCommand,
        Failure::EntityExists { version: 1 },
        Failure::EntityNotFound,
        Failure::VersionMismatch { version: 1 },
        Failure::InvalidRequest(Vec::new()),
        Failure::HandlerFailed(HandlerFault::new(HandlerFaultKind::Exception, "")),
        Failure::StateInvalid(Vec::new()),
        Failure::ResponseInvalid(Vec::new()),
    ];
    for (number, failure) in (0..).zip(all) {
        assert_eq!(postcard::to_stdvec(&failure).unwrap()[0], number, "{failure:?}");
    }
}
