"""Draws the series of a run as one SVG: a panel for each, over the activities, with a mark for each fault."""

import html

from endurance.series import UNITS

WIDTH, LEFT, RIGHT, TOP, PANEL, GAP = 1100, 70, 20, 170, 70, 34
STYLE = """text { font: 12px sans-serif; fill: #222 } .end { text-anchor: end } .middle { text-anchor: middle }
polyline { fill: none; stroke: #1f5fa8; stroke-width: 1.2 } line { stroke: #bbb } .quiet { fill: #dff0df }
.expected { fill: #d9930d } .unexpected { fill: #c62828 }"""


def draw(title, samples, journal):
    total, bottom = journal.now(), TOP + len(UNITS) * (PANEL + GAP)

    def x(seconds):
        return round(LEFT + (WIDTH - LEFT - RIGHT) * seconds / total, 1)

    def text(left, top, content, attributes=""):
        return f'<text x="{left}" y="{top}" {attributes}>{html.escape(content)}</text>'

    parts = [text(LEFT, 18, f"{title}. Dots are faults: orange if expected, red if not.")]
    for it in journal.activities:
        left, width = x(it.start), x(it.end or total) - x(it.start)
        if "quiet" in it.name:
            parts.append(f'<rect class="quiet" x="{left}" y="{TOP}" width="{width:.1f}" height="{bottom - TOP}"/>')
        parts.append(f'<line x1="{left}" x2="{left}" y1="{TOP - 14}" y2="{bottom}" stroke-dasharray="2 3"/>')
        parts.append(text(left + 4, TOP - 18, it.name, f'transform="rotate(-90 {left + 4} {TOP - 18})"'))
    for kind, groups in (("expected", journal.expected), ("unexpected", journal.unexpected)):
        for left, name in {x(it.seconds) // 2 * 2: name for name, faults in groups.items() for it in faults}.items():
            dot = f'class="{kind}" cx="{left}" cy="{TOP - (10 if kind == "expected" else 3)}" r="3"'
            parts.append(f"<circle {dot}><title>{html.escape(name)}</title></circle>")
    for row, (name, unit) in enumerate(UNITS.items(), 1):
        base, peak = TOP + row * (PANEL + GAP), max([1, *(it.value(name) for it in samples)])
        points = " ".join(f"{x(it.seconds)},{base - PANEL * it.value(name) / peak:.1f}" for it in samples)
        parts += [
            text(LEFT, base - PANEL - 8, f"{name}, {unit}" if unit else name),
            text(LEFT - 6, base - PANEL + 8, f"{peak:.0f}", 'class="end"'),
            text(LEFT - 6, base, "0", 'class="end"'),
            f'<line x1="{LEFT}" x2="{WIDTH - RIGHT}" y1="{base}" y2="{base}"/><polyline points="{points}"/>',
        ]
    for minute in range(0, int(total / 60) + 1, int(total / 900) + 1):
        parts.append(text(x(minute * 60), bottom + 18, f"{minute} min", 'class="middle"'))
    size = f'width="{WIDTH}" height="{bottom + 30}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size}><style>{STYLE}</style><rect {size} fill="white"/>'
    return "\n".join([head, *parts, "</svg>\n"])
