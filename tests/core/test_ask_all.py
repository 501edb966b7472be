"""`ask_all` gathers the responses of several nodes, and calls back once."""

from dynafast.core.background.conversation import AskAll, Conversations
from dynafast.errors import NotReachedError
from dynafast.protocol import Op, messages
from tests.core.harness import Cluster
from tests.core.stories import count_calls


def asker(cluster):
    """Return the first node's runner, and all members as its peers, itself first."""
    node = cluster.members[0].node
    return node.runner, [node.cluster.peers[member.node.cluster.own.id] for member in cluster.members]


def ping(runner, peers, done, **options):
    return runner.ask_all(dict.fromkeys(peers, messages.Ping()), 1000, done, **options)


def test_results_and_errors_are_gathered_with_the_own_response():
    cluster, ended, heard = Cluster(3), [], []
    runner, (me, alive, dead) = asker(cluster)
    cluster.kill(cluster.members[2])
    options = {"own": lambda respond: respond("mine", None), "heard": lambda peer, *_: heard.append(peer)}
    ping(runner, [me, alive, dead], ended.append, **options)
    assert (heard, ended) == ([me, dead], [])
    cluster.run_until(lambda: ended)
    [responses] = ended
    assert (list(responses.results), responses.results[me]) == ([me, alive], "mine")
    assert responses.problem == "n2: n2 is not connected"


def test_nobody_to_ask_ends_at_once():
    ended = []
    ping(asker(Cluster(1))[0], [], ended.append)
    assert [responses.results for responses in ended] == [{}]


def test_the_first_error_can_end_the_wait_and_the_sending():
    cluster, ended = Cluster(4), []
    runner, (_, *others) = asker(cluster)
    cluster.kill(cluster.members[2])
    calls = count_calls(cluster)
    ping(runner, others, ended.append, until_error=True)
    assert (len(ended), calls[Op.PING]) == (1, 2)
    cluster.step()
    assert [responses.results for responses in ended] == [{}]


def test_the_response_of_a_node_that_was_given_up_does_not_count():
    cluster, ended = Cluster(2), []
    runner, (_, other) = asker(cluster)
    ping(runner, [other], ended.append).add(other, None, NotReachedError("too slow"))
    cluster.step()
    assert [(responses.results, responses.problem) for responses in ended] == [({}, "n1: too slow")]


def test_a_conversation_continues_with_all_responses():
    cluster, found = Cluster(3), []
    runner, (_, *others) = asker(cluster)

    def conversation():
        found.append((yield from AskAll(dict.fromkeys(others, messages.Ping()))))

    Conversations(runner, 1).start(conversation(), lambda _error: None)
    cluster.run_until(lambda: found)
    assert set(found[0].results) == set(others)
