"""Random requests about a few topics and groups. Some values are negative, empty, repeated or extreme."""

import random
import time

from protocol import batch

INT, LONG, NOW = 2**31 - 1, 2**63 - 1, int(time.time()) * 1000
SETTINGS = {
    "retention.ms": ["-1", "86400000", "604800000"],
    "retention.bytes": ["-1", "1000000000"],
    "max.message.bytes": ["1048588", "1048576", "2000000"],
    "message.timestamp.type": ["CreateTime", "LogAppendTime"],
    "cleanup.policy": ["delete", "compact", "compact, delete"],
    "compression.type": ["producer", "lz4"],
    "min.insync.replicas": ["1"],
    "min.cleanable.dirty.ratio": ["0.5", "0.1"],
    "segment.ms": ["604800000", "3600000"],
    "delete.retention.ms": ["86400000"],
    "preallocate": ["false", "True"],
}
# A request that only reads may differ without ending its sequence.
READS = """Metadata DescribeTopicPartitions DescribeConfigs ListOffsets OffsetFetch DescribeGroups ListGroups
    FindCoordinator Heartbeat ConsumerGroupDescribe""".split()


def name_of(item):
    keys = ["Name", "ResourceName", "GroupId", "PartitionIndex", "Key"]
    return next((str(item[key])[:40] for key in keys if key in item), "") if isinstance(item, dict) else item


def has_repeats(value):
    if isinstance(value, list):
        return len(set(map(name_of, value))) < len(value) or any(map(has_repeats, value))
    return isinstance(value, dict) and any(map(has_repeats, value.values()))


class Sequence:
    """Topics a and b have settings, and r and s have records. The member id "member" stands for the real one."""

    def __init__(self, seed, prefix):
        self.random, self.prefix = random.Random(seed), prefix

    def pick(self, usual, odd=()):
        return self.random.choice(odd if odd and self.random.random() < 0.08 else usual)

    def some(self, make):
        items = [make() for _ in range(self.pick([1, 1, 2], [0, 3]))]
        return self.pick([list({name_of(it): it for it in items}.values())], [items])

    def topic(self, letters="abrs"):
        return self.pick([self.prefix + it for it in letters], ["", "a b", "x" * 250, self.prefix + "absent"])

    def group(self):
        return self.pick([self.prefix + "g", self.prefix + "g", self.prefix + "h"], ["", self.prefix + "absent"])

    def partition(self):
        return self.pick([0, 0, 1], [-1, 7, INT])

    def setting(self):
        name = self.pick(list(SETTINGS), ["", "no.such"])
        value = self.pick(
            SETTINGS.get(name, ["1"]), [None, "", "0", "-1", "-2", " 1 ", "word", str(LONG), str(LONG + 1)]
        )
        return dict(Name=name, Value=value, ConfigOperation=self.pick([0, 0, 1], [2, 3]))

    def partitions(self, make):
        return self.some(
            lambda: dict(
                Name=self.topic("rrs"), Partitions=self.some(lambda: dict(PartitionIndex=self.partition(), **make()))
            )
        )

    def new_topic(self):
        name = self.topic()
        return dict(
            Name=name,
            NumPartitions=self.pick([1, 2, -1], [0, -2]),
            ReplicationFactor=self.pick([1, -1], [0, -2, 2, 32767]),
            Configs=self.some(self.setting) if name.endswith(("a", "b")) else [],
        )

    def resources(self):
        keys = self.pick([list(SETTINGS), None], [[], ["no.such"], ["segment.ms", "segment.ms"]])
        return self.some(
            lambda: dict(
                ResourceType=2, ResourceName=self.topic("aab"), Configs=self.some(self.setting), ConfigurationKeys=keys
            )
        )

    def commit(self):
        return dict(
            CommittedOffset=self.pick([0, 1, 5, -1, -2], [-1001, LONG, -LONG - 1]),
            CommittedLeaderEpoch=self.pick([-1, 0], [-2, INT]),
            CommittedMetadata=self.pick(["", "text"], [None, "x" * 4096, "x" * 4097]),
        )

    def fetched_group(self):
        topics = self.some(lambda: dict(Name=self.topic("rrs"), PartitionIndexes=self.some(self.partition)))
        return dict(GroupId=self.group(), Topics=self.pick([topics, topics, None]))

    def first(self):
        topics = [dict(Name=self.prefix + it, NumPartitions=2, ReplicationFactor=1) for it in "ar"]
        return "CreateTopics", dict(Topics=topics, timeoutMs=30000)

    def next(self):
        pick, some, is_dry = self.pick, self.some, self.pick([False], [True])
        names, times = some(self.topic), sorted(NOW + pick([0, 5, 10]) for _ in range(3))
        named = [dict(Name=name) for name in names]
        member = dict(
            GroupId=self.group(), MemberId=pick(["member"], ["", "other"]), GenerationId=pick([1], [-1, 0, 2, INT])
        )
        nobody = dict(member, MemberId="", GenerationId=-1)
        committer = pick([member, nobody, nobody])
        # A subscription in version 0.
        subscription = f"000000000001{len(self.prefix) + 1:04x}{(self.prefix + 'r').encode().hex()}ffffffff"
        requests = dict(
            CreateTopics=dict(Topics=some(self.new_topic), validateOnly=is_dry, timeoutMs=30000),
            DeleteTopics=dict(TopicNames=names, Topics=named),
            CreatePartitions=dict(Topics=[dict(it, Count=pick([2, 3], [-1, 0])) for it in named]),
            Metadata=dict(Topics=named, AllowAutoTopicCreation=False, IncludeTopicAuthorizedOperations=is_dry),
            DescribeTopicPartitions=dict(
                Topics=named or [dict(Name=self.topic())],
                ResponsePartitionLimit=pick([2000, 1, 2], [0, -1, INT]),
                Cursor=pick([None, None, dict(TopicName=(names or [""])[0], PartitionIndex=self.partition())]),
            ),
            DescribeConfigs=dict(Resources=self.resources(), IncludeSynonyms=pick([False, True])),
            AlterConfigs=dict(Resources=self.resources()),
            IncrementalAlterConfigs=dict(Resources=self.resources()),
            Produce=dict(
                Acks=pick([-1, 1], [2, -2]),
                TopicData=[
                    dict(Name=self.topic("rrs"), PartitionData=[dict(Index=self.partition(), Records=batch(times))])
                ],
            ),
            ListOffsets=dict(
                ReplicaId=-1,
                IsolationLevel=pick([0, 1]),
                Topics=self.partitions(lambda: dict(Timestamp=pick([-1, -2, -3, 0, NOW + 5], [-4, -5, -6, -7, LONG]))),
            ),
            DeleteRecords=dict(Topics=self.partitions(lambda: dict(Offset=pick([0, 1, 4, -1], [-2, LONG])))),
            OffsetCommit=dict(
                committer, GenerationIdOrMemberEpoch=committer["GenerationId"], Topics=self.partitions(self.commit)
            ),
            OffsetFetch=dict(self.fetched_group(), Groups=some(self.fetched_group)),
            OffsetDelete=dict(GroupId=self.group(), Topics=self.partitions(dict)),
            FindCoordinator=dict(Key=self.group(), CoordinatorKeys=some(self.group)),
            JoinGroup=dict(
                GroupId=self.group(),
                SessionTimeoutMs=pick([300000], [-1, 0, INT]),
                RebalanceTimeoutMs=300000,
                ProtocolType=pick(["consumer"], [""]),
                Protocols=pick([[dict(Name="range", Metadata=subscription)]], [[]]),
            ),
            SyncGroup=dict(
                member,
                ProtocolType="consumer",
                ProtocolName=pick(["range"], ["other"]),
                Assignments=[dict(MemberId="member", Assignment="000000000000ffffffff")],
            ),
            Heartbeat=member,
            LeaveGroup=dict(member, Members=some(lambda: member)),
            DescribeGroups=dict(Groups=some(self.group), IncludeAuthorizedOperations=is_dry),
            ConsumerGroupDescribe=dict(GroupIds=some(self.group)),
            ListGroups=dict(
                StatesFilter=pick([[], ["Empty"], ["stable"]], [[""]]), TypesFilter=pick([[], ["Classic"]], [["x"]])
            ),
            DeleteGroups=dict(GroupsNames=some(self.group)),
        )
        api = pick(
            [*requests, *2 * ["Produce", "OffsetCommit", "OffsetFetch", "DescribeConfigs", "ListOffsets", "SyncGroup"]]
        )
        return api, dict(requests[api], TimeoutMs=30000, ValidateOnly=is_dry)
