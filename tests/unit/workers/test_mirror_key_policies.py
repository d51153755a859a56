"""Keys that release 0.6.0 has brought to a target, or sends to it, get the names of their own site."""

import json

from tests.unit.core.objects.bucket import Bucket
from wormfs.core import events as ev
from wormfs.core.auth.rights import ApiKey, Rights, Role, ShareGrant
from wormfs.core.model.mirrors import Mirror, MirrorPeer, MirrorRole
from wormfs.core.objects.bucket_names import with_peers_shares
from wormfs.core.objects.policy import ShareAliases, split_aliases, with_aliases
from wormfs.rpc.access_messages import api_key_message
from wormfs.rpc.v1.mirror_link_pb2 import MirroredUser
from wormfs.workers.mirroring.key_policies import take_names

POLICY = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*"}})
KEY = ApiKey("anna/app", "", 1, 2, policy=POLICY)
OF_THE_SOURCE = ShareAliases({1: ("photos",)}, is_mirrored=True)


def target():
    world, peer = Bucket(), MirrorPeer("peer", b"", prefix="a-", accounts=("anna",))
    world.apply(ev.ShareRemoved(1), ev.ShareMade(1, "a-photos", world.root))
    world.apply(ev.PeerSet(peer), ev.MirrorSet(Mirror(1, "id", "peer", MirrorRole.TARGET)))
    return world


def offer(world, key, **more):
    """The aliases of the key as it would be added, and of those that change."""
    user = MirroredUser(keys=[{"key": api_key_message(key), **more}])
    events = take_names(world.state, [user], world.state.shares.all[1])
    world.apply(*events)
    return split_aliases(user.keys[0].key.policy)[1], [split_aliases(e.api_key.policy)[1] for e in events]


def test_the_aliases_that_an_older_source_passes_on_do_not_count():
    key = KEY._replace(policy=with_aliases(POLICY, ShareAliases({5: ("photos",)})))
    assert offer(target(), key) == (OF_THE_SOURCE, [])


def test_a_stored_key_gets_its_aliases_once_unless_it_was_made_here():
    world = target()
    world.apply(ev.ApiKeySet(KEY))
    assert offer(world, KEY, share_names=["a-photos"], is_mirrored=True)[1] == []
    assert offer(world, KEY)[1] == [OF_THE_SOURCE]
    assert offer(world, KEY, share_names=["photos"])[1] == []


def test_a_mirrored_key_knows_a_mirror_without_users_that_its_user_is_granted():
    world, key = target(), KEY._replace(policy=with_aliases(POLICY, ShareAliases(is_mirrored=True)))
    assert with_peers_shares(world.state, key) == key
    world.apply(ev.RightsSet(Rights("user/anna", Role.NONE, False, (ShareGrant(1),))))
    assert split_aliases(with_peers_shares(world.state, key).policy)[1] == OF_THE_SOURCE
