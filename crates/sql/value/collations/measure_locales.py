"""Asks the libraries that PostgreSQL uses how they weigh each character, and writes the files that `src/collation/locale.rs` reads.

    measure_locales.py libc        needs the locale en_US.UTF-8 of glibc
    measure_locales.py icu 72      needs the library of this version of ICU

Each level of a collation gets one file, in the format of `measure.py`. The weights of a level are numbered from 2 without gaps.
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


def icu(version):
    """Returns a function from a text to its weights on three levels."""
    library = ctypes.CDLL(f"libicui18n.so.{version}")
    open_collator, open_elements, set_text, next_element = (getattr(library, f"ucol_{name}_{version}") for name in ["open", "openElements", "setText", "next"])
    open_collator.restype = open_elements.restype = ctypes.c_void_p
    status = ctypes.byref(ctypes.c_int(0))
    elements = ctypes.c_void_p(open_elements(ctypes.c_void_p(open_collator(b"", status)), None, 0, status))

    def weigh(text):
        units = text.encode("utf-16-le")
        set_text(elements, units, len(units) // 2, status)
        found = []
        while (element := next_element(elements, status)) != -1:
            halves = [element >> 16 & 0xFFFF, element >> 8 & 0xFF, element & 0x3F]
            # The second halves of long weights are in an element of their own, which has these bits.
            if element & 0xC0 == 0xC0:
                found[-1] = [first | second for first, second in zip(found[-1], halves)]
            else:
                found.append([half << 16 for half in halves])
        return [[weights[level] for weights in found if weights[level]] for level in range(3)]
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


def main(provider, *version):
    weigh = {"libc": libc, "icu": icu}[provider](*version)
    weights = {text: weigh(text) for text in CHARACTERS + candidate_pairs(CHARACTERS)}
    for level in range(len(weights["a"])):
        write_level(pathlib.Path(__file__).with_name(f"{provider}_{level + 1}.gz"), {text: own[level] for text, own in weights.items()})


if __name__ == "__main__":
    main(*sys.argv[1:])
