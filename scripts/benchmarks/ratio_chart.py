"""A chart of ratios in SVG: a row for each group, and a dot for each case on a logarithmic axis."""

import html
import math
import statistics
from collections.abc import Mapping, Sequence

WIDTH, LEFT, RIGHT, ROW, TOP = 760, 130, 30, 26, 50
TICKS = (0.125, 0.25, 0.5, 1, 2, 4, 8)
SLOWER, FASTER = "#d55e00", "#0072b2"


def x_of(ratio: float) -> int:
    """Ratios beyond the axis are drawn at its ends."""
    share = math.log(min(max(ratio, TICKS[0]), TICKS[-1]) / TICKS[0], TICKS[-1] / TICKS[0])
    return round(LEFT + share * (WIDTH - LEFT - RIGHT))


def text(x: int, y: int, words: str, anchor: str = "middle") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{html.escape(words)}</text>'


def line(x: int, top: int, bottom: int, colour: str, width: int = 1) -> str:
    return f'<path d="M{x} {top}V{bottom}" stroke="{colour}" stroke-width="{width}"/>'


def chart(title: str, groups: Mapping[str, Sequence[float]]) -> str:
    """A black mark is the geometric mean of its group."""
    bottom = TOP + ROW * len(groups)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {bottom + 30}" width="{WIDTH}" '
        'font-family="sans-serif" font-size="13"><rect width="100%" height="100%" fill="white"/>',
        text(WIDTH // 2, 18, title),
        text(x_of(1) - 8, TOP - 8, "Marline is slower", "end"),
        text(x_of(1) + 8, TOP - 8, "Marline is faster", "start"),
    ]
    for tick in TICKS:
        parts += [line(x_of(tick), TOP, bottom, "#555" if tick == 1 else "#ddd")]
        parts += [text(x_of(tick), bottom + 18, f"{tick:g}" + "+" * (tick == TICKS[-1]))]
    for number, (name, ratios) in enumerate(groups.items()):
        y = TOP + ROW * number + ROW // 2
        parts.append(text(LEFT - 12, y + 4, name, "end"))
        for colour, is_faster in ((SLOWER, False), (FASTER, True)):
            dots = [(x_of(it), y + at * 5 % 13 - 6) for at, it in enumerate(ratios) if (it >= 1) == is_faster]
            path = "".join(f"M{x} {y}h0" for x, y in dots)
            parts.append(f'<path d="{path}" stroke="{colour}" stroke-width="5" stroke-linecap="round" opacity=".7"/>')
        parts.append(line(x_of(statistics.geometric_mean(ratios)), y - 11, y + 11, "black", 2))
    return "\n".join([*parts, "</svg>\n"])
