"""Asks glibc how its locale en_US.UTF-8 weighs each character, and writes the files that `src/collation/locale.rs` reads.

Each level gets one file, in the format of `measure.py`. The weights of a level are numbered from 2 without gaps.
If a file changes, increase `VERSION` in `locale.rs`.
"""

import ctypes
import gzip
import itertools
import locale
import pathlib
import sys

from measure import candidate_pairs, runs

CHARACTERS = [chr(code) for code in itertools.chain(range(1, 0xD800), range(0xE000, 0x110000))]
FIRST_WEIGHT = 2


def libc():
    """Returns a function from a text to its weights on four levels."""
    locale.setlocale(locale.LC_COLLATE, "en_US.UTF-8")
    transform, key = ctypes.CDLL(None).wcsxfrm, (ctypes.c_uint32 * 256)()

    def weigh(text):
        length = transform(key, ctypes.c_wchar_p(text), len(key))
        weights = iter(key[:length])
        levels = [list(itertools.takewhile(lambda weight: weight != 1, weights)) for _ in range(3)]
        # On the last level, the weights of a character follow its distance from the previous character that has any.
        # A greater distance sorts later, so a character without such weights counts as the greatest weight.
        return [*levels, [weight for weight in weights if weight > 2] or [sys.maxsize]]
    return weigh


def write_level(path, weights):
    """`weights` has those of one level, for each character and for some pairs."""
    numbers = {weight: number for number, weight in enumerate(sorted(set(itertools.chain(*weights.values()))), FIRST_WEIGHT)}
    single = {text: [numbers[weight] for weight in own] for text, own in weights.items() if len(text) == 1}
    lines = [" ".join(f"{number:x}" for number in run) for run in runs(single)]
    for text, own in weights.items():
        if len(text) == 2 and own != weights[text[0]] + weights[text[1]]:
            lines.append("+ " + " ".join(f"{number:x}" for number in [*map(ord, text), *(numbers[weight] for weight in own)]))
    path.write_bytes(gzip.compress("\n".join(lines).encode(), mtime=0))


def main():
    weigh = libc()
    weights = {text: weigh(text) for text in CHARACTERS + candidate_pairs(CHARACTERS)}
    for level in range(len(weights["a"])):
        write_level(pathlib.Path(__file__).with_name(f"libc_{level + 1}.gz"), {text: own[level] for text, own in weights.items()})


if __name__ == "__main__":
    main()
