// A live line chart.
import { html, useLayoutEffect, useRef } from "../core/view.js";
import uPlot from "../vendor/uplot.js";

const HEIGHT_PX = 190;
const SPAN_MIN_S = 30;
const COLORS = ["#4c72f0", "#e8833a", "#1fa888", "#c356d6", "#e0536b", "#2fa9d6", "#a3a11f", "#8b7bd8"];
export const BINARY_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);
export const colorOf = (index) => COLORS[index] ?? `hsl(${index * 137.5} 55% 55%)`;

const clock = (seconds) => new Date(seconds * 1e3).toLocaleTimeString("en-GB");

/** `data`: the times in seconds, then the values of each line. `onPoint` gets the index under the mouse. */
export function Chart({ label, colors, data, format, steps, least, onPoint }) {
  const element = useRef();
  const plot = useRef();
  useLayoutEffect(() => {
    const box = element.current;
    const style = getComputedStyle(box); // live: it follows the theme
    const axis = { stroke: () => style.color, ticks: { show: false }, font: `11px ${style.fontFamily}` };
    const size = () => ({ width: box.clientWidth, height: HEIGHT_PX });
    const options = {
      ...size(),
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: "all" } },
      hooks: { setCursor: [(chart) => onPoint(chart.cursor.idx)] },
      scales: {
        x: { range: ({ data: [times] }) => [Math.min(times[0], times.at(-1) - SPAN_MIN_S), times.at(-1)] },
        y: { range: (_, __, most) => [0, Math.max(most * 1.1, least)] },
      },
      axes: [
        { ...axis, size: 26, space: 90, grid: { show: false }, values: (_, times) => times.map(clock) },
        {
          ...axis, size: 76, incrs: steps, values: (_, values) => values.map(format),
          grid: { stroke: () => style.borderColor, width: 1 },
        },
      ],
      series: [{}, ...colors.map((stroke) => ({ stroke, width: 1.75, points: { show: false } }))],
    };
    const chart = (plot.current = new uPlot(options, data, box));
    const observer = new ResizeObserver(() => chart.setSize(size()));
    observer.observe(box);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [colors.join()]);
  useLayoutEffect(() => plot.current.setData(data), [data[0].at(-1)]);
  return html`<div ref=${element} class="chart" role="img" aria-label="${label}; the table has the figures" />`;
}
