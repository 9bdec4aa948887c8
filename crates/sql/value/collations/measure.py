"""Asks a server how a collation weighs each character, and writes the file that `src/collation.rs` reads.

    measure.py utf8mb4_0900_ai_ci mysql --user=root

The arguments after the name start a client. Each line of the file has hexadecimal numbers, in one of two forms:

    first last step weight…     The characters from `first` to `last`. The last weight grows by `step` with each.
    + first second weight…      Two characters that are weighed together.
"""

import gzip
import itertools
import pathlib
import subprocess
import sys
import unicodedata

# The other planes are unassigned or private.
CHARACTERS = [range(0xD800), range(0xE000, 0x40000), range(0xE0000, 0xE0200)]
# Thai, Lao, New Tai Lue and Tai Viet write some vowels before the consonant that is sorted first. Tibetan combines vowels.
COMBINING_SCRIPTS = [range(0xE00, 0xE80), range(0xE80, 0xF00), range(0xF70, 0xFB4), range(0x1980, 0x19E0), range(0xAA80, 0xAAE0)]
TEXTS_PER_QUERY = 2000


def weigh(collation, client, texts):
    """The weights of each text."""
    charset = collation.partition("_")[0]
    digits = 2 if charset == "latin1" else 4
    calls = [f"HEX(WEIGHT_STRING(CONVERT(_utf8mb4 X'{text.encode().hex()}' USING {charset}) COLLATE {collation}))" for text in texts]
    queries = "".join(f"SELECT CONCAT_WS(',', {', '.join(calls[at:at + TEXTS_PER_QUERY])});\n" for at in range(0, len(calls), TEXTS_PER_QUERY))
    answer = subprocess.run([*client, "-NB"], input=queries, capture_output=True, text=True, check=True).stdout

    weights = [[int(cell[at:at + digits], 16) for at in range(0, len(cell), digits)] for line in answer.splitlines() for cell in line.split(",")]
    return dict(zip(texts, weights, strict=True))


def runs(weights):
    found = []
    for character, own in weights.items():
        if found and found[-1][1] + 1 == ord(character):
            first, last, step, *earlier = found[-1]
            if first == last and own and earlier and own[-1] == earlier[-1] + 1:
                step = 1
            if own == earlier[:-1] + [weight + step * (last + 1 - first) for weight in earlier[-1:]]:
                found[-1][1:3] = last + 1, step
                continue
        found.append([ord(character), ord(character), 0, *own])
    return found


def candidate_pairs(characters):
    decomposed = (unicodedata.decomposition(character).rpartition(">")[2].split() for character in characters)
    pairs = {"".join(chr(int(code, 16)) for code in codes) for codes in decomposed if len(codes) == 2}
    pairs.update(chr(first) + chr(second) for script in COMBINING_SCRIPTS for first, second in itertools.product(script, script))
    return sorted(pairs | {"l\u0387", "L\u0387"})


def main(collation, *client):
    is_latin1 = collation.startswith("latin1")
    characters = [chr(code) for code in itertools.chain(*CHARACTERS)]
    if is_latin1:
        characters = sorted(bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(256))

    weights = weigh(collation, client, characters)
    pairs = {} if is_latin1 else weigh(collation, client, candidate_pairs(characters))
    lines = [" ".join(f"{number:x}" for number in run) for run in runs(weights)]
    for (first, second), own in pairs.items():
        if own != weights[first] + weights[second]:
            lines.append("+ " + " ".join(f"{number:x}" for number in [ord(first), ord(second), *own]))

    pathlib.Path(__file__).with_name(f"{collation}.gz").write_bytes(gzip.compress("\n".join(lines).encode(), mtime=0))


if __name__ == "__main__":
    main(*sys.argv[1:])
