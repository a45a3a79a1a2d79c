package history

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/lib/usage"
)

// Sizes in characters, for a terminal of 80 columns.
const (
	sparkWidth  = 20
	chartWidth  = 60
	chartHeight = 6

	maxKillLines = 10
)

var bars = []rune(" ▁▂▃▄▅▆▇█")

var firstHeads = map[usage.Kind]string{
	usage.Services: "SERVICE\tTASKS",
	usage.Nodes:    "NODE\tTASKS",
	usage.Tasks:    "TASK\tNODE",
}

// writeReport prints the tables and the kills, with times in the zone of now. If a name was given and the first table
// has one row, a chart precedes it.
func writeReport(w io.Writer, sections []*section, named bool, now time.Time) {
	var blocks []string
	for _, s := range sections {
		if len(s.Series) == 0 {
			continue
		}
		if named && len(blocks) == 0 && len(s.Series) == 1 {
			blocks = append(blocks, s.chart(now))
		}
		blocks = append(blocks, s.table(now))
	}

	if i := slices.IndexFunc(sections, func(s *section) bool { return len(s.Kills) > 0 }); i >= 0 {
		blocks = append(blocks, listKills(sections[i].Kills, now))
	}

	fmt.Fprint(w, strings.Join(blocks, "\n"))
}

func writeMissing(w io.Writer, sections []*section) {
	seen := map[string]bool{}
	for _, s := range sections {
		for _, m := range s.Missing {
			if !seen[m.Node] {
				fmt.Fprintf(w, "WARNING: values of %s are missing: %s\n",
					daemon.Printable(m.Node), daemon.Printable(m.Why))
			}
			seen[m.Node] = true
		}
	}
}

func listKills(kills []usage.Kill, now time.Time) string {
	var b strings.Builder
	if hidden := len(kills) - maxKillLines; hidden > 0 {
		fmt.Fprintf(&b, "%d earlier kills are not shown; --format json has them\n", hidden)
		kills = kills[hidden:]
	}

	for _, k := range kills {
		victim := k.Name + " on " + k.Node
		if k.Survived {
			victim = "a process of " + victim
		}
		fmt.Fprintf(&b, "%s  %s was killed: out of memory\n", formatTime(k.At, now), daemon.Printable(victim))
	}

	return b.String() + "The peaks above are of samples, which miss a spike of a few seconds.\n"
}

func (s *section) table(now time.Time) string {
	// The chosen measures replace CPU and memory, for which there would be no room.
	isUsual := func(m usage.Measure) bool { return m == usage.CPU || m == usage.CPUPeak || m == usage.MemoryPeak }
	heads := []string{"CPU mean/peak", "MEMORY mean/peak"}
	columns := [][]usage.Measure{{usage.CPU, usage.CPUPeak}, {usage.Memory, usage.MemoryPeak}}
	if s.sort.OfRequests() && s.drawn.OfRequests() {
		slowest := usage.P95
		if s.drawn > usage.ErrorShare || s.sort > usage.ErrorShare {
			slowest = max(s.drawn, s.sort)
		}
		heads = []string{"REQ/S", "ERRORS", strings.ToUpper(slowest.String())}
		columns = [][]usage.Measure{{usage.RequestRate}, {usage.ErrorShare}, {slowest}}
	} else if !isUsual(s.sort) || !isUsual(s.drawn) {
		heads, columns = nil, nil
		for _, m := range slices.Compact([]usage.Measure{s.sort, s.drawn}) {
			heads = append(heads, strings.ToUpper(m.String()))
			columns = append(columns, []usage.Measure{m})
		}
	}

	var b strings.Builder
	tw := tabwriter.NewWriter(&b, 0, 1, 2, ' ', 0)
	fmt.Fprintf(tw, "%s\t%s\t%s\n", firstHeads[s.kind], strings.Join(heads, "\t"), s.timeAxis(sparkWidth, now))

	for _, series := range s.Series {
		cells := []string{series.Name, formatColumn(&series.Summary, usage.TaskCount)}
		if s.kind == usage.Tasks {
			cells = []string{taskName(series.Subject), series.Node}
		}
		for _, measures := range columns {
			cells = append(cells, formatColumn(&series.Summary, measures...))
		}

		for _, cell := range cells {
			fmt.Fprint(tw, daemon.Printable(cell), "\t")
		}
		fmt.Fprintln(tw, drawBars(s.resample(&series, sparkWidth), 1)[0])
	}

	tw.Flush()
	return b.String()
}

// taskName adds the start of the ID, since a slot has had many tasks. A global task's node has its own column.
func taskName(t usage.Subject) string {
	if t.Slot == 0 {
		t.Name = t.Service
	}
	return fmt.Sprintf("%s.%.*s", t.Name, usage.ShortTaskID, t.ID)
}

func (s *section) chart(now time.Time) string {
	values := s.resample(&s.Series[0], chartWidth)
	labels := make([]string, chartHeight)
	labels[0] = formatValues(s.drawn, highest(values))
	labels[chartHeight-1] = "0"

	var b strings.Builder
	indent := len(labels[0])
	for i, line := range drawBars(values, chartHeight) {
		fmt.Fprintf(&b, "%*s ┤%s\n", indent, labels[i], line)
	}

	fmt.Fprintf(&b, "%*s  %s\n", indent, "", s.timeAxis(chartWidth, now))
	return b.String()
}

// timeAxis returns the ends of the range, with the drawn measure between them if there is room.
func (s *section) timeAxis(width int, now time.Time) string {
	from, to := formatTime(s.Start, now), formatTime(s.End, now)
	if len(from+to)+3 > width {
		layout := "Jan 2"
		if s.End.Sub(s.Start) < 24*time.Hour {
			layout = "15:04"
		}
		from, to = s.Start.In(now.Location()).Format(layout), s.End.In(now.Location()).Format(layout)
	}

	room := width - len(from+to) - 2
	name := strings.TrimSuffix(s.drawn.String(), "_peak")
	if len(name) > room {
		name = ""
	}

	room -= len(name)
	return from + " " + strings.Repeat("─", room/2) + name + strings.Repeat("─", room-room/2) + " " + to
}

// resample returns, for each of width columns, the highest point that it touches.
func (s *section) resample(series *usage.Series, width int) []usage.Value {
	points := series.Values[s.drawn.String()]
	span, step := max(s.End.Unix()-s.Start.Unix(), 1), max(s.Step, 1)*int64(width)

	out := make([]usage.Value, width)
	for i := range int64(width) {
		end := min(((i+1)*span+step-1)/step, int64(len(points)))
		out[i] = highest(points[min(i*span/step, end):end])
	}
	return out
}

func highest(values []usage.Value) usage.Value {
	top := usage.Unknown()
	for _, v := range values {
		if !top.Known() || v > top {
			top = v
		}
	}
	return top
}

// drawBars returns the lines of a bar graph from 0 to the highest value. Only what was not measured is blank.
func drawBars(values []usage.Value, height int) []string {
	top, levels := highest(values), len(bars)-1
	lines := make([]string, height)
	for _, v := range values {
		level := 0
		if v > 0 {
			level = int(math.Round(float64(v/top) * float64(height*levels)))
		}
		if v.Known() {
			level = max(level, 1)
		}

		for i := range lines {
			lines[i] += string(bars[min(max(level-(height-1-i)*levels, 0), levels)])
		}
	}

	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], " ")
	}
	return lines
}

func formatColumn(r *usage.Row, measures ...usage.Measure) string {
	var values []usage.Value
	for _, m := range measures {
		values = append(values, r[m])
	}
	return formatValues(measures[0], values...)
}

// formatValues prints values of one measure in a common unit.
func formatValues(m usage.Measure, values ...usage.Value) string {
	top := highest(values)
	if !top.Known() {
		return "-"
	}
	if m.OfRequests() {
		return formatRequestValue(m, top)
	}

	scale, digits, unit := 1.0, 1, ""
	switch m {
	case usage.CPU, usage.CPUPeak, usage.TaskCPUPeak, usage.IOWait, usage.Steal:
		digits = 2
	case usage.Memory, usage.MemoryPeak, usage.TaskMemoryPeak, usage.Cache, usage.Swap, usage.Disk:
		scale, unit = byteUnit(top)
	case usage.Received, usage.Sent, usage.Read, usage.Written:
		scale, unit = byteUnit(top)
		unit += "/s"
	case usage.Throttled, usage.Pressure, usage.LimitPeak:
		scale, unit = 0.01, "%"
	case usage.Connections:
		unit = "/s"
	}
	if float64(top)/scale >= 100 {
		digits = 0
	}

	var texts []string
	for _, v := range values {
		texts = append(texts, strings.TrimSuffix(strconv.FormatFloat(float64(v)/scale, 'f', digits, 64), ".0"))
	}
	return strings.Join(texts, " / ") + unit
}

func byteUnit(v usage.Value) (scale float64, unit string) {
	scale = 1
	for _, unit := range []string{" B", " KiB", " MiB", " GiB"} {
		if float64(v) < 1024*scale {
			return scale, unit
		}
		scale *= 1024
	}
	return scale, " TiB"
}

// formatTime leaves out the date within the last day, as --since does.
func formatTime(t, now time.Time) string {
	if now.Sub(t) < 24*time.Hour {
		return t.In(now.Location()).Format("15:04")
	}
	return t.In(now.Location()).Format("Jan 2 15:04")
}
