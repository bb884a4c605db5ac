// Time series charts, drawn by uPlot. The charts of a page share their cursor.
import { timeOfDay } from '../core/format.js';
import { isDark, resolveColour } from '../core/theme.js';
import { html } from '../core/view.js';
import { Component } from '../vendor/preact/preact.mjs';
import uPlot from '../vendor/uplot/uPlot.esm.js';

const FONT = '11px Inter, system-ui, sans-serif';
const INTEGER_STEPS = Array.from({ length: 10 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
const TIME_STEPS = [60, 120, 300, 600, 900, 1_800];

const translucent = (rgb = '', alpha = 0) => rgb.replace(')', `, ${alpha})`);

/** @param {Series} series @param {boolean} [bars] @returns {uPlot.Series} */
function seriesOptions({ colour }, bars) {
  const stroke = resolveColour(colour);
  if (bars) return {
    fill: stroke,
    width: 0,
    points: { show: false },
    paths: uPlot.paths.bars?.({ size: [0.7, 36], radius: 0.08 }),
  };
  const fill = (/** @type {uPlot} */ { ctx, bbox }) => {
    const gradient = ctx.createLinearGradient(0, bbox.top, 0, bbox.top + bbox.height);
    gradient.addColorStop(0, translucent(stroke, 0.22));
    gradient.addColorStop(1, translucent(stroke, 0.01));
    return gradient;
  };
  // A value between two gaps has no line, so it is drawn as a point.
  const isolated = (/** @type {uPlot} */ { data }, index = 0) =>
    [...data[index].keys()].filter((at) => [at - 1, at + 1].every((beside) => (data[index][beside] ?? null) === null));
  return { stroke, fill, width: 1.6, points: { show: true, size: 5, fill: stroke, filter: isolated } };
}

/** @typedef {ChartOptions & { label: string }} ChartProps */

class Chart extends /** @type {typeof Component<ChartProps>} */ (Component) {
  /** @type {HTMLElement | undefined} */
  #container;
  /** @type {uPlot | undefined} */
  #plot;
  #drawn = { style: '', data: '' };
  #resizes = new ResizeObserver(() => this.#plot?.setSize(this.#size()));
  #tooltip = Object.assign(document.createElement('div'), { className: 'tooltip', hidden: true });

  #attach = (/** @type {HTMLElement | null} */ element) => {
    this.#container = element ?? undefined;
    if (element) this.#resizes.observe(element);
  };

  componentDidMount() {
    this.componentDidUpdate();
  }

  componentDidUpdate() {
    const { times, series, completeFrom } = this.props;
    const data = /** @type {uPlot.AlignedData} */ ([times, ...series.map(({ values }) => values)]);
    const wanted = {
      style: JSON.stringify([isDark(), series.map(({ colour }) => colour)]),
      data: JSON.stringify([data, completeFrom]),
    };
    if (wanted.style !== this.#drawn.style) {
      this.#plot?.destroy();
      this.#plot = new uPlot(this.#options(), data, this.#container);
      this.#plot.over.append(this.#tooltip);
    } else if (wanted.data !== this.#drawn.data) {
      this.#plot?.setData(data);
    }
    this.#drawn = wanted;
  }

  componentWillUnmount() {
    this.#resizes.disconnect();
    this.#plot?.destroy();
  }

  render() {
    return html`<div class="chart" role="img" aria-label=${this.props.label} ref=${this.#attach} />`;
  }

  #size() {
    return { width: this.#container?.clientWidth || 300, height: this.#container?.clientHeight || 120 };
  }

  /** @returns {uPlot.Options} */
  #options() {
    const { times, series, bars, integers, format } = this.props;
    const axis = { font: FONT, stroke: resolveColour('soft'), ticks: { show: false }, gap: 6 };
    // Half a step on each side keeps the outermost bars and labels inside the chart.
    const margin = (times[1] - times[0]) / 2;
    return {
      ...this.#size(),
      padding: [8, 16, 0, 0],
      legend: { show: false },
      cursor: {
        y: false,
        drag: { x: false, y: false },
        sync: { key: 'page' },
        points: { show: bars ? false : undefined, size: 7 },
      },
      scales: {
        x: { range: (_, first, last) => [first - margin, last + margin] },
        y: { range: (_, __, max) => [0, max > 0 ? Math.max(max * 1.15, integers ? 2 : 0) : 2] },
      },
      axes: [
        { ...axis, size: 24, space: 56, incrs: TIME_STEPS, grid: { show: false },
          values: (_, ticks) => ticks.map((time) => timeOfDay(time * 1_000).slice(0, 5)) },
        { ...axis, size: 54, space: 26, ...(integers && { incrs: INTEGER_STEPS }),
          grid: { stroke: resolveColour('line'), width: 1 },
          values: (_, ticks) => ticks.map((value) => (value ? format(value) : '0')) },
      ],
      series: [{}, ...series.map((one) => seriesOptions(one, bars))],
      hooks: { setCursor: [(plot) => this.#showValues(plot)], draw: [(plot) => this.#shadeIncomplete(plot)] },
    };
  }

  /** @param {uPlot} plot */
  #shadeIncomplete(plot) {
    const { completeFrom } = this.props;
    if (!completeFrom) return;
    const { ctx, bbox } = plot;
    const width = Math.min(plot.valToPos(completeFrom, 'x', true) - bbox.left, bbox.width);
    ctx.save();
    ctx.fillStyle = translucent(resolveColour('soft'), 0.2);
    ctx.fillRect(bbox.left, bbox.top, Math.max(width, 0), bbox.height);
    ctx.restore();
  }

  /** @param {uPlot} plot */
  #showValues({ cursor: { idx, left = 0 }, over }) {
    const { times, series, format, completeFrom = 0 } = this.props;
    this.#tooltip.hidden = typeof idx !== 'number' || left < 0;
    if (typeof idx !== 'number') return;
    const lines = series.map(({ label, values }) =>
      `${label}: ${values[idx] === null ? 'no data' : format(values[idx])}`);
    if (times[idx] < completeFrom) lines.push('Some nodes are missing');
    this.#tooltip.textContent = [timeOfDay(times[idx] * 1_000), ...lines].join('\n');
    const fitsRight = left < over.clientWidth / 2;
    this.#tooltip.style.translate = fitsRight ? `${left + 10}px` : `calc(${left - 10}px - 100%)`;
  }
}

/** @param {ChartOptions} options */
export const chart = (options) =>
  html`<${Chart} label="Chart of ${options.series.map(({ label }) => label.toLowerCase()).join(' and ')}" ...${options} />`;

/** @param {Series[]} series */
export const legend = (series) =>
  html`<span class="legend">${series.map(({ label, colour }) =>
    html`<span><i class="dot ${colour}" />${label}</span>`)}</span>`;
