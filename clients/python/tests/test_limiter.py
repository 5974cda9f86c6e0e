from types import SimpleNamespace

import pytest
from support import LASTS_S

from seqsvr._limiter import FIRST_LIMIT, LATE_SCORE_MAX, Limiter, Round
from seqsvr._transport.blocking_io import run

LATE = Round(save_s=LASTS_S, lasts_s=LASTS_S, has_succeeded=True)
PROMPT = Round(save_s=1, lasts_s=LASTS_S, has_succeeded=True)


def acquire(limiter, while_waiting=pytest.fail, *, is_repeat=False):
    async def wait(*_):
        while_waiting()

    return run(limiter.acquire(SimpleNamespace(wait=wait), 10 * LASTS_S, is_repeat=is_repeat))


def take_all_permits(limiter):
    for _ in range(LATE_SCORE_MAX):
        limiter.release(None, LATE)
    return [acquire(limiter) for _ in range(FIRST_LIMIT)]


def test_limiter_stays_off_after_occasional_late_writes():
    limiter = Limiter()
    for outcome in [LATE, PROMPT] * 100:
        limiter.release(None, outcome)
        assert not limiter.is_limiting


def test_limiter_admits_a_late_record_before_a_waiting_new_write():
    limiter = Limiter()
    permits = take_all_permits(limiter)

    def repeat():
        permit = acquire(limiter, lambda: limiter.release(permits.pop(), Round()), is_repeat=True)
        limiter.release(permit, Round())

    acquire(limiter, repeat)
    assert len(permits) == FIRST_LIMIT - 1


def test_limiter_reclaims_the_permits_of_hung_saves(expire):
    limiter = Limiter()
    permits = take_all_permits(limiter)
    assert acquire(limiter, expire, is_repeat=True) not in permits
