const circle = "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5";

// Each tone has a shape of its own, so that no state is told by color alone.
const paths: Record<string, string> = {
  good: circle + "M5.3 8.2l1.9 1.9 3.5-3.9",
  busy: circle + "M8 4.8V8l2 1.5",
  idle: circle + "M5.5 8h5",
  critical: circle + "M5.9 5.9l4.2 4.2m0-4.2l-4.2 4.2",
  warning: "M8 2l6.5 11.5h-13zM8 6.5v3m0 2v.01",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9m3.3 7.8L14 14",
  close: "M4 4l8 8m0-8l-8 8",
  overview: "M2 2h5v6H2zM9.5 2H14v3H9.5zM2 11h5v3H2zM9.5 8H14v6H9.5z",
  stacks: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  sites: "M2 3h12v10H2zM2 6h12M4 4.5h.01",
  volumes: "M3 4a5 2 0 1 0 10 0A5 2 0 1 0 3 4v8a5 2 0 0 0 10 0V4M3 8a5 2 0 0 0 10 0",
  images: "M8 1.75l5.5 3v6.5l-5.5 3-5.5-3v-6.5zM2.5 4.75l5.5 3 5.5-3M8 7.75v6.5",
  nodes: "M2 2.5h12v4H2zM2 9.5h12v4H2zM4.5 4.5h.01M4.5 11.5h.01",
  logs: "M2 3h12M2 6.3h8M2 9.7h11M2 13h6",
  activity: "M1.5 8h3l2-5 3 10 2-5h3",
  alerts: "M2.5 11.5h11L12 9V6a4 4 0 0 0-8 0v3zM6.5 14h3",
  swarms: circle + "M2 8h12M8 2q-5 6 0 12 5-6 0-12",
  settings: "M2 4.5h12M2 11.5h12M10.5 2.5v4M5.5 9.5v4",
};

export function Icon({ name }: { name: string }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
