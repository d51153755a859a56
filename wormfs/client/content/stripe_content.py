"""The file's bytes in stripes, decrypted and decompressed if need be: a whole stripe, or a small range.

Small ranges are read in checksum blocks. The *payload* of a stripe is what gets encrypted and coded: the
file's bytes, or what compression made of them.
"""

from collections.abc import Sequence
from functools import partial

import trio

from wormfs.client.content.buffers import BytesPool
from wormfs.client.content.chunk_calls import payload_bytes
from wormfs.client.content.compressed_stripes import FrameReader, decompress_stripe
from wormfs.client.content.computing import compute_if_long
from wormfs.client.content.keyring import Keyring
from wormfs.client.content.packs_ahead import PacksAhead
from wormfs.client.content.parallel_reads import read_each
from wormfs.client.content.stripe_cache import StripeCache
from wormfs.client.content.stripe_reader import StripeReader
from wormfs.client.options import ClientOptions
from wormfs.core.errors import DecryptionError, FramesBrokenError
from wormfs.core.model.encryption import BlockRun, Encryption, runs
from wormfs.core.model.stripes import chunk_length_bytes
from wormfs.rpc.v1 import types_pb2
from wormfs.security.encryption import ShareKey, decrypt_run


def coded_bytes(stripe: types_pb2.Stripe) -> int:
    """The length of all data chunks."""
    return stripe.k * stripe.chunk_length_bytes


def whole_bytes(stripe: types_pb2.Stripe) -> int:
    """The space that `read_whole` needs: the stripe's length, perhaps with padding."""
    return stripe.length_bytes if stripe.compressed_bytes else _padded_payload_bytes(stripe)


def _padded_payload_bytes(stripe: types_pb2.Stripe) -> int:
    if not stripe.seal:
        return coded_bytes(stripe)
    parts = Encryption.unpack(stripe.seal).parts
    return parts * chunk_length_bytes(payload_bytes(stripe), parts)


def _decrypt(
    inode: int,
    stripe: types_pb2.Stripe,
    key: ShareKey,
    wanted: Sequence[BlockRun],
    encrypted: memoryview,
    out: memoryview,
) -> None:
    encryption = Encryption.unpack(stripe.seal)
    try:
        for run in wanted:
            blocks = encrypted[run.coded_start_bytes - wanted[0].coded_start_bytes :]
            decrypt_run(key, encryption, run, blocks, out[run.start_bytes - wanted[0].start_bytes :])
    except DecryptionError as error:
        raise DecryptionError(f"stripe {stripe.stripe_id} of inode {inode}: {error.message}") from None


def _broken(inode: int, stripe: types_pb2.Stripe, error: FramesBrokenError) -> FramesBrokenError:
    return FramesBrokenError(f"stripe {stripe.stripe_id} of inode {inode}: {error.message}")


class StripeContent:
    """A reader of a stripe's plain bytes, with the cache for them. segment_reader.py fills that."""

    def __init__(
        self,
        stripes: StripeReader,
        keys: Keyring,
        pool: BytesPool,
        nursery: trio.Nursery,
        options: ClientOptions,
    ) -> None:
        self._stripes = stripes
        self._keys = keys
        self.pool = pool
        self.nursery = nursery
        self.cache = StripeCache(pool, options)
        self.packs = PacksAhead(options.pack_cache_bytes)
        self._frames = FrameReader(self.cache)

    async def read_whole(self, inode: int, stripe: types_pb2.Stripe, out: memoryview) -> None:
        """Fill `out`, whole_bytes() long.

        Raises TooFewChunksError, NoKeyError, DecryptionError, FramesBrokenError.
        """
        if not stripe.compressed_bytes:
            await self._read_payload(inode, stripe, out)
            return
        padded_bytes = _padded_payload_bytes(stripe)
        buffer = self.pool.acquire_at_least(padded_bytes)
        await self._read_payload(inode, stripe, memoryview(buffer)[:padded_bytes])
        try:
            await decompress_stripe(memoryview(buffer)[: stripe.compressed_bytes], out)
        except FramesBrokenError as error:
            raise _broken(inode, stripe, error) from None
        self.pool.release(buffer)

    async def _read_payload(self, inode: int, stripe: types_pb2.Stripe, out: memoryview) -> None:
        if not stripe.seal:
            await self._stripes.read_full(inode, stripe, out)
            return
        encryption = Encryption.unpack(stripe.seal)
        key = await self._keys.key(encryption.key)
        acquire = self.pool.acquire_at_least if stripe.compressed_bytes else self.pool.acquire
        buffer = acquire(coded_bytes(stripe))
        with memoryview(buffer)[: coded_bytes(stripe)] as encrypted:
            await self._stripes.read_full(inode, stripe, encrypted)
            await self._open_runs(
                inode,
                stripe,
                key,
                list(runs(payload_bytes(stripe), encryption.parts, 0, len(out))),
                encrypted,
                out,
            )
        self.pool.release(buffer)

    async def _open_runs(
        self,
        inode: int,
        stripe: types_pb2.Stripe,
        key: ShareKey,
        wanted: Sequence[BlockRun],
        encrypted: memoryview,
        out: memoryview,
    ) -> None:
        """Decrypt consecutive runs. Both buffers begin with the first. Forged blocks are read from others."""
        try:
            await compute_if_long(len(out), partial(_decrypt, inode, stripe, key, wanted, encrypted, out))
        except DecryptionError:
            mended = await self._stripes.read_past_forgery(inode, stripe, key)
            if mended is None:
                raise
            _decrypt(inode, stripe, key, wanted, memoryview(mended)[wanted[0].coded_start_bytes :], out)

    async def read_range(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview
    ) -> None:
        """Copy bytes [start, end) of a stripe into `out`. Raises as `read_whole`."""
        if not stripe.compressed_bytes:
            await self._read_payload_range(inode, stripe, start, end, out)
            return
        try:
            read = partial(self._read_payload_range, inode, stripe)
            await self._frames.read_range(stripe, start, end, out, read)
        except FramesBrokenError as error:
            raise _broken(inode, stripe, error) from None

    async def _read_payload_range(
        self, inode: int, stripe: types_pb2.Stripe, start: int, end: int, out: memoryview
    ) -> None:
        if not stripe.seal:
            await self._stripes.read_range(inode, stripe, start, end, out)
            return
        if start >= end:
            return
        encryption = Encryption.unpack(stripe.seal)
        key = await self._keys.key(encryption.key)

        async def read(run: BlockRun) -> None:
            encrypted, plain = bytearray(run.coded_length_bytes), bytearray(run.length_bytes)
            coded_end = run.coded_start_bytes + run.coded_length_bytes
            await self._stripes.read_range(
                inode, stripe, run.coded_start_bytes, coded_end, memoryview(encrypted)
            )
            await self._open_runs(inode, stripe, key, [run], memoryview(encrypted), memoryview(plain))
            low, high = max(start, run.start_bytes), min(end, run.end_bytes)
            out[low - start : high - start] = memoryview(plain)[
                low - run.start_bytes : high - run.start_bytes
            ]

        await read_each(read, list(runs(payload_bytes(stripe), encryption.parts, start, end)))
