"""The background tasks of a node, in the order in which they get their ticks. Add new tasks to `TASKS`."""

from dynafast.core.background.runner import BackgroundTask
from dynafast.core.members.alarms import Alarms
from dynafast.core.members.availability import Availability
from dynafast.core.members.certificate import Certificate
from dynafast.core.members.changes import Changes
from dynafast.core.members.closures import Closures
from dynafast.core.members.doubt import Doubt
from dynafast.core.members.failure_detector import FailureDetector
from dynafast.core.members.gossip import Gossip
from dynafast.core.members.handover import Handover
from dynafast.core.members.health import Health
from dynafast.core.members.hint_reports import HintReports
from dynafast.core.members.join_server import JoinServer
from dynafast.core.members.leave import Leave
from dynafast.core.members.log_losses import LogLosses
from dynafast.core.members.plan import Plan
from dynafast.core.members.silence import Silence
from dynafast.core.members.standby import Standby
from dynafast.core.members.starts import Starts
from dynafast.core.members.status import StatusAnswers
from dynafast.core.members.storage import StorageAnswers
from dynafast.core.members.timekeeper import Timekeeper
from dynafast.core.members.upgrade import Upgrade
from dynafast.core.redis.channels import Channels
from dynafast.core.redis.script_cache import ScriptCache
from dynafast.core.redis.shutdown import RedisShutdown
from dynafast.core.repair.anti_entropy import AntiEntropy
from dynafast.core.repair.check import Checks
from dynafast.core.repair.corruption import CorruptionRepair
from dynafast.core.repair.files import FileRepair
from dynafast.core.repair.garbage.backlog import Backlog
from dynafast.core.repair.garbage.collection import PageCollection
from dynafast.core.repair.garbage.expiry import AtomicExpiry
from dynafast.core.repair.garbage.fence import Fences
from dynafast.core.repair.garbage.steps import PageSteps
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.core.repair.offers import Offers
from dynafast.core.repair.sweep import Sweep
from dynafast.core.repair.sync_server import SyncServer
from dynafast.core.repair.tombstones import TombstoneCollection
from dynafast.core.repair.trees import Checkpoints, LeafCutting, Scrub, TreeBuilding
from dynafast.core.requests.apply import Applying
from dynafast.core.requests.feed_polls import FeedPolls
from dynafast.core.requests.feed_reads import FeedReads
from dynafast.core.requests.page_reads import PageReads
from dynafast.core.requests.ranges import Ranges
from dynafast.core.requests.scan import Scans
from dynafast.core.requests.top import Top
from dynafast.core.requests.usage import Usage
from dynafast.core.transfer.claim import Claim
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.give import Give
from dynafast.core.transfer.stream import StreamServer
from dynafast.core.transfer.take import Take

TASKS: tuple[type[BackgroundTask], ...] = (
    Starts,
    Timekeeper,
    TreeBuilding,
    LeafCutting,
    FailureDetector,
    Silence,
    Doubt,
    Alarms,
    Certificate,
    Closures,
    LogLosses,
    Health,
    HintReports,
    Handover,
    Availability,
    Gossip,
    JoinServer,
    SyncServer,
    StreamServer,
    Take,
    Give,
    Claim,
    Drop,
    Changes,
    Scans,
    Ranges,
    FeedPolls,
    FeedReads,
    PageReads,
    Standby,
    Applying,
    CorruptionRepair,
    FileRepair,
    Offers,
    HintedHandoff,
    AntiEntropy,
    StorageAnswers,
    PageSteps,
    Backlog,
    Fences,
    TombstoneCollection,
    PageCollection,
    AtomicExpiry,
    Sweep,
    Checkpoints,
    Scrub,
    Checks,
    Leave,
    Plan,
    StatusAnswers,
    Top,
    Usage,
    RedisShutdown,
    Channels,
    ScriptCache,
    Upgrade,
)
