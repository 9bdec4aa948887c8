"""Decides which failures of client scenarios a kill explains. All others fail `cargo xtask suite clients --cluster`."""

import re

# These libraries find the new leader by themselves, so no kill may make their scenarios fail.
FAILING_OVER = {"kcat", "confluent", "java", "streams", "connect", "flink", "franz-go", "java-2.1"}

# The exceptions, by their stack frames: requests that Java scenarios send on a plain socket, franz-go's administration of
# groups and offsets, which does not look for another broker after a refused connection, and librdkafka's description of a group, which is not repeated.
NOT_RETRIED = re.compile(r"daybook\.clients\.(Wire|VersionScenarios)\.|main\.\(\*franz\)\.(bounds|groups|describeGroup|committed|commit|deleteGroup|deleteOffsets)\("
                         r"|admin\.describe_consumer_groups")

# These scenarios check state that ends with its leader. Only followers are killed while they run.
NEEDING_ONE_LEADER = {
    ("java", "share_lock_timeout"): "locks on records end with their leader",
    ("java", "share_renew"): "locks on records end with their leader",
    # It kills the leader once by itself. The client does not repeat its request to leave if that reaches the former leader.
    ("streams", "streams_protocol"): "each new leader restarts the 45 s after which a member that failed to leave is removed",
}

# These compare the brokers or replicas in several answers. With --resize, they run between two changes.
NEEDING_FIXED_MEMBERS = {
    "java": ("topics", "broker_configs", "log_dirs", "describe_pages", "reassignments", "quorum"),
    "tools": ("api_versions", "topics", "compatibility", "log_dirs", "reassignments"),
}

# How the other libraries tell their caller that a connection or a leader is gone.
LOST_CONNECTION = re.compile("|".join([
    r"ECONNREFUSED|ECONNRESET|EPIPE|[Cc]onnection ?([Rr]efused|[Rr]eset|[Dd]ropped|[Cc]losed|terminated|[Ee]rror)|[Bb]roken pipe|\bEOF(Exception)?\b",
    r"DisconnectException|NodeNotReadyError|UnknownBrokerIdError|RemoteDisconnected|UNAVAILABLE|Unavailable|transport (error|failure)|h2 protocol error|client error \((SendRequest|Connect)\)",
    r"server closed the connection|connection (to server )?(is|was) lost|Request METADATA failed on brokers|fetch failed|received no bytes|broker not connected",
    r"(?i:not.?(the )?(leader|coordinator|controller)|(leader|coordinator).?(is )?not.?available|no leader|no contact with a leader)",
    # aiokafka, if a consumer is stopped while it waits to repeat a fetch.
    r"futures._base.CancelledError",
    # confluent-kafka-javascript reads a null pointer when its description of a group has an error.
    r"^confluent-js ended with status -11$",
]), re.MULTILINE)

ATTEMPTS_MAX = 3


def is_explained(client, output):
    """Whether a scenario may be repeated that failed with these lines while a member was down."""
    text = "\n".join(output)
    retries = client in FAILING_OVER and not NOT_RETRIED.search(text)
    return not retries and bool(LOST_CONNECTION.search(text))
