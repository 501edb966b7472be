"""The sizes, counts and versions that nodes and clients accept from each other. Sizes are in bytes."""

KEY_MAX = 4096
ITEM_KEY_MAX = KEY_MAX - 8  # what `item_key` returns; an atomic item is stored with 8 more bytes
RANGE_MAX = 4 * 1024 * 1024  # names and values after which a page of a range ends
RANGE_MAX_COUNT = 1000  # items in a page of a range
ITEM_WRITES_MAX_COUNT = 128  # items that one PUT deletes or touches; a node begins them all in one turn
AHEAD_MAX_COUNT = 128  # further keys of which a range asks whether they are empty
VALUE_MAX = 8 * 1024 * 1024
FRAME_MAX = 16 * 1024 * 1024  # the CBOR item, without the four bytes of length
PART_SIZE = 4 * 1024 * 1024  # a message too large for one frame is sent in parts of this size
MESSAGE_MAX = 1024 * 1024 * 1024  # all parts that one connection has received and not joined yet
RECORD_MAX = 64 * 1024 * 1024  # all live values of one key together; checked for client writes only
VERSIONS_MAX_COUNT = 128  # live versions of one key; checked for client writes only
APPLY_MAX_COUNT = 128  # states in one APPLY
APPLY_NUMBER_MAX = 2**62 - 1  # of its counters and timestamps, which leaves room to count on
STAMP_AGE_MAX_MS = (
    5_000  # of a new write; a record outlasts its rank by this long, so no node has forgotten a later one
)
STAMP_LEAD_MAX_MS = 500  # by which a client ranks a write above its own time, to make up for its distance
APPLY_AGE_MAX_MS = 60_000  # an older one is refused: what would override it may have expired and been swept
PAGE_MAX_COUNT = 1024  # states in one APPLY_PAGE
PAGE_VERSIONS_MAX_COUNT = 16  # of one of these; a state with more is left to APPLY
REPLICAS_MAX_COUNT = 8  # N
REGIONS_MAX_COUNT = 3
SEATS_MAX_COUNT = 9  # of a partition in all regions together, and so the largest quorum
COLLECTION_MAX = 128 * 1024  # a hash, set, sorted set or list, as it is encoded
MEMBERS_MAX_COUNT = 1024  # of a collection
HOME_CLAIM_MAX_MS = 2_000  # a new home waits so long for the other members to let go
SUSPICION_MAX_MS = 3_000  # a node suspects a peer that has owed it a response for so long, if not sooner
TIMEOUT_DEFAULT_MS = 5_000  # of a request without the option ``timeout``
TIMEOUT_MAX_MS = 60_000
TTL_MAX_MS = 100 * 365 * 24 * 3600 * 1000  # how long a value may last that ends at all
WEIGHT_MAX = 10_000  # of a node, relative to the others
SETTINGS_MAX_COUNT = 1024  # names in one section of the cluster's settings
SETTING_NAME_MAX = 1024
SETTING_VALUE_MAX = 512
CLEARED_MAX_COUNT = 2048  # tombstones in one section
REVOKED_MAX_COUNT = 16_384  # names in the section of revocations
LIMIT_PREFIX_MAX = 256  # of a limit, and of what its wildcard matches
LIMIT_RATE_MAX = 10**9  # reads or writes in a second
LIMIT_BYTES_MAX = 10**18  # in a second, or stored
LIMIT_DURATION_MAX_S = 366 * 24 * 3600
THROTTLED_TRIES_MAX = 240  # refusals in a row, after which a bulk call stops waiting for a rate
TENANTS_MAX_COUNT = 65_536  # tenants of wildcards whose rates a node tracks at a time
FULL_TENANTS_MAX_COUNT = 1024  # tenants that are refused at a time because they store too much
WIRE_VERSION = 1

# This rises with each release that adds to what a node can be asked. Release 0.6.0 states 1, and earlier ones none.
REVISION = 2

MEMORY_DEFAULT_MIB = 512  # a node's memory budget
MEMORY_MIN_MIB = 32  # half of this is the least that RocksDB gets

# The format of the data directory. `dynafast.net.migration` converts earlier ones.
NEWEST_FORMAT = 5

assert STAMP_AGE_MAX_MS <= APPLY_AGE_MAX_MS, "An applied record must stay until all new writes rank above it."
assert 2 * HOME_CLAIM_MAX_MS < TIMEOUT_DEFAULT_MS, "An update waits for a new home for only half of its timeout."
assert APPLY_AGE_MAX_MS <= TIMEOUT_MAX_MS, "A tombstone must stay until a delayed APPLY is refused as too old."
assert KEY_MAX + VALUE_MAX < FRAME_MAX, "A put of the largest value must fit into one frame."
assert PART_SIZE < FRAME_MAX, "A part must fit into one frame with its header."
assert VALUE_MAX <= RECORD_MAX < MESSAGE_MAX, "Replicas must be able to send each other any record that they accept."
assert REPLICAS_MAX_COUNT <= SEATS_MAX_COUNT, "Each replica must have a seat."
