"""Plays generated stories on the whole product, without faults and with them."""

import itertools
import random
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import pytest

from chaos.harness.api import Api
from chaos.harness.deployment import Deployment
from chaos.harness.faults import NODE_FAULTS, SOAK_FAULTS, Faults
from chaos.harness.housekeeper import Housekeeper
from chaos.harness.resources import ResourceMonitor, memory_limit
from chaos.harness.story import Story
from chaos.promises import Promise
from chaos.stories import HEAVY_PLOTS, LANGUAGES, PLOTS, Plot, programs
from runner.clients import driver_command, find_clients

CONCURRENT_STORIES = 32
FAULTS_S = 40
SPARED_NODE = 1


@pytest.fixture(scope="module")
def deployment(request, tmp_path_factory, seed):
    clients = [find_clients()[name] for name in request.config.getoption("--client") or LANGUAGES]
    for client in clients:
        driver_command(client)
    with ExitStack() as resources:
        yield Deployment(tmp_path_factory.mktemp("deployment"), clients, seed, resources)


def generate_round(deployment, verdict, plots, label):
    """Returns each plot in each language. A story's name is the seed of all its choices."""
    stories = [
        (Story(deployment, verdict, language, f"{plot.play.__name__}/{language}/{label}.{index}"), plot)
        for plot in plots
        for language in plot.languages
        for index in range(plot.weight)
        if language in deployment.callers
    ]
    return random.Random(label).sample(stories, len(stories))


def play_without_faults(deployment, verdict, plots, seed, concurrency=CONCURRENT_STORIES):
    with ThreadPoolExecutor(concurrency) as pool:
        plays = [
            pool.submit(story.play, plot.play, plot.promise) for story, plot in generate_round(deployment, verdict, plots, seed)
        ]

    assert all(play.result() for play in plays)


def test_workflow_at_any_pace_has_same_result(deployment, verdict, seed, repetitions):
    play_without_faults(deployment, verdict, [Plot(programs.any_pace, Promise.TRANSPARENT_SUSPENSION, 3 * repetitions)], seed)


def test_waiting_workflows_keep_no_job_from_a_slot(deployment, verdict, seed, repetitions):
    # Each story has its own worker process. On a slow machine, dozens of them delay the proxy for longer than a lease lasts.
    plot = Plot(programs.crowded_worker, Promise.TRANSPARENT_SUSPENSION, repetitions)
    play_without_faults(deployment, verdict, [plot], seed, concurrency=len(LANGUAGES))


def test_stories_with_archiving_and_deletion_keep_promises(deployment, verdict, note, seed, repetitions):
    plays = []
    for number in range(repetitions):
        # One story of each plot is enough, because the languages share the cluster's rules.
        stories = generate_round(deployment, verdict, PLOTS, f"{seed}.housekeeping.{number}")
        plays += {plot: (story, plot) for story, plot in stories}.values()

    colleague = Api(deployment.cluster, deployment.cluster.token_file("colleague", "submit"))
    housekeeper = Housekeeper(deployment.admin_api, colleague)
    for story, plot in plays:
        housekeeper.attend(story, ["archive", "delete"] if story.chance(0.5) and not plot.lists_jobs else ["archive"])
    with closing(colleague), ThreadPoolExecutor(CONCURRENT_STORIES) as pool:
        results = {story: pool.submit(story.play, plot.play, plot.promise) for story, plot in plays}

    failed = [story for story, result in results.items() if not result.result()]
    note(f"{len(plays)} stories ({len(failed)} failed visibly), with these changes to their jobs: {dict(housekeeper.counts)}")
    assert all(story.has_lost_jobs for story in failed)


def test_stories_under_faults_keep_promises(request, deployment, verdict, note, seed, soak_s):
    def selected_round(number):
        stories = generate_round(deployment, verdict, PLOTS, f"{seed}.{number}")
        return [(story, plot) for story, plot in stories if request.config.getoption("--story") in story.name]

    first_round = selected_round(0)
    assert first_round, "--story matches no story of the first round"
    stories = itertools.chain.from_iterable(itertools.takewhile(bool, map(selected_round, itertools.count())))
    monitor = monitor_spared_processes(deployment) if soak_s else None
    faults = Faults(deployment, verdict, seed, SPARED_NODE if soak_s else None)

    plays = []
    with memory_limit(deployment.cluster) as peaks, ThreadPoolExecutor(CONCURRENT_STORIES) as pool:
        with faults.injected(SOAK_FAULTS if soak_s else NODE_FAULTS):
            end = time.monotonic() + (soak_s or FAULTS_S)
            running = set()
            while time.monotonic() < end:
                for story, plot in itertools.islice(stories, CONCURRENT_STORIES - len(running)):
                    plays.append(pool.submit(story.play, plot.play, plot.promise))
                    running.add(plays[-1])
                if not running:
                    break
                running = wait(running, timeout=1, return_when=FIRST_COMPLETED).not_done
                if monitor:
                    monitor.sample()

        # A slow machine plays fewer stories, but still every plot in every language.
        plays += [pool.submit(story.play, plot.play, plot.promise) for story, plot in first_round[len(plays) :]]

    inconclusive = sum(not play.result() for play in plays)
    note(
        f"seed {seed}: {len(plays)} stories ({inconclusive} inconclusive), {len(deployment.history.faults)} faults, "
        f"{deployment.client_network.faults.hits} delayed or dropped messages, at most {max(peaks.values()):.0f} MiB per node"
    )
    assert inconclusive < len(plays) / 4

    if soak_s:
        for story, plot in generate_round(deployment, verdict, HEAVY_PLOTS, seed):
            story.play(plot.play, plot.promise)
        for trend in monitor.trends():
            note(trend)
        assert not monitor.leaks()

    note(f"the stories reached {deployment.coverage}")
    is_filtered = request.config.getoption("--story") or request.config.getoption("--client")
    if soak_s and not is_filtered:
        assert deployment.coverage.missing() == []


def monitor_spared_processes(deployment):
    """A restart would hide a leak, so this adds workers that the faults never restart."""
    # A history cache of the default size would fill throughout the soak, and a leak would look the same.
    spared_workers = deployment.start_workers(history_cache_mib=1)
    workers = {f"{queue} worker": worker.process.pid for queue, worker in spared_workers.items()}
    callers = {f"{language} caller": caller.pid for language, caller in deployment.callers.items()}
    cluster = deployment.cluster
    node_pid = cluster.processes[SPARED_NODE].pid
    return ResourceMonitor(node_pid, workers | callers, lambda: cluster.metric(SPARED_NODE, "raftq_store_memory_bytes"))
