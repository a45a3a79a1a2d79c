// Package bench benchmarks Shoal in the lab: how long services take to start and stop, how many can be created per
// second, how long recovery takes, and what a daemon costs.
//
// Each measurement documents the interval it times. All observe from outside, through the Engine API and the kernel's
// process statistics. The peer, Docker, is measured in the same lab with the same client, in alternating runs.
package bench

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Figure holds the values of one metric for one [Side].
type Figure struct {
	Name   string    `json:"name"`
	Of     string    `json:"of"` // name of the side
	Unit   string    `json:"unit"`
	Values []float64 `json:"values"` // one per run, in order
}

// median returns the median of the values, or 0 if there are none.
func (f Figure) median() float64 {
	v := slices.Sorted(slices.Values(f.Values))
	if len(v) == 0 {
		return 0
	}
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

// Machine describes the host that ran the benchmark.
type Machine struct {
	Processor string `json:"processor"`
	Cores     int    `json:"cores"`
	MemoryMB  int    `json:"memory_mb"`
	Kernel    string `json:"kernel"`
	Go        string `json:"go"`
	Commit    string `json:"commit"`
}

// Report holds the results of a benchmark.
type Report struct {
	Command string    `json:"command"`
	When    time.Time `json:"when"`
	Machine Machine   `json:"machine"`
	Figures []Figure  `json:"figures"`
	Failed  []string  `json:"failed,omitempty"` // failed measurements, with their errors
	// Subjects names the sides that are compared with all later ones. A figure's first side always is.
	Subjects []string `json:"subjects,omitempty"`

	side string // the side that record adds values for
}

// record appends values to a figure of the current side, creating the figure if necessary.
func (r *Report) record(name, unit string, values ...float64) {
	for i := range r.Figures {
		if r.Figures[i].Name == name && r.Figures[i].Of == r.side {
			r.Figures[i].Values = append(r.Figures[i].Values, values...)
			return
		}
	}

	r.Figures = append(r.Figures, Figure{
		Name:   name,
		Of:     r.side,
		Unit:   unit,
		Values: values,
	})
}

// Print writes the report as a table.
func (r *Report) Print(w io.Writer) error {
	m := r.Machine
	fmt.Fprintf(w, "%s\n%s, commit %s\n%d × %s, %d MB, Linux %s, %s\n\n",
		r.Command, r.When.Format(time.RFC3339), m.Commit,
		m.Cores, m.Processor, m.MemoryMB, m.Kernel, m.Go)

	t := tabwriter.NewWriter(w, 0, 0, 3, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "median\tfrom\tto\truns\tunit\tratio\t  figure")
	for _, f := range r.groupedByName() {
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\t  %s: %s\n", formatNumber(f.median()),
			formatNumber(slices.Min(f.Values)), formatNumber(slices.Max(f.Values)),
			len(f.Values), f.Unit, r.formatRatios(f), f.Name, f.Of)
	}

	if err := t.Flush(); err != nil {
		return err
	}

	for _, f := range r.Failed {
		fmt.Fprintln(w, "FAILED", f)
	}

	return nil
}

// Add appends values to a figure of the given side, creating the figure if necessary.
func (r *Report) Add(side, name, unit string, values ...float64) {
	r.side = side
	r.record(name, unit, values...)
}

// groupedByName returns the figures in order, with all sides of each figure adjacent.
func (r *Report) groupedByName() []Figure {
	var out []Figure
	for _, first := range r.Figures {
		if slices.ContainsFunc(out, func(f Figure) bool { return f.Name == first.Name }) {
			continue
		}

		for _, f := range r.Figures {
			if f.Name == first.Name {
				out = append(out, f)
			}
		}
	}

	return out
}

// formatRatios returns the ratio of each subject before f to f, separated by slashes.
func (r *Report) formatRatios(f Figure) string {
	var ratios []string
	for _, subject := range r.Figures {
		if subject.Name != f.Name {
			continue
		}
		if subject.Of == f.Of || slices.Contains(f.Values, 0) {
			break
		}

		if len(ratios) == 0 || slices.Contains(r.Subjects, subject.Of) {
			ratios = append(ratios, formatNumber(subject.ratioTo(f)))
		}
	}

	return strings.Join(ratios, " / ")
}

// ratioTo returns the median of the per-run ratios of f to other. Because the sides alternate, this cancels out drift
// in the machine's speed. If a run is missing, it returns the ratio of the medians.
func (f Figure) ratioTo(other Figure) float64 {
	if len(f.Values) != len(other.Values) {
		return f.median() / other.median()
	}

	var runs Figure
	for i, v := range other.Values {
		runs.Values = append(runs.Values, f.Values[i]/v)
	}

	return runs.median()
}

// formatNumber formats v with about three significant digits.
func formatNumber(v float64) string {
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// Save writes the report to a JSON file in dir, named after its time and commit, and returns the path.
func (r *Report) Save(dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return "", err
	}

	file := filepath.Join(dir, r.When.UTC().Format("2006-01-02T150405Z")+"-"+r.Machine.Commit+".json")
	return file, os.WriteFile(file, append(data, '\n'), 0o644)
}

// ThisMachine describes the current host, leaving unknown fields empty.
func ThisMachine() Machine {
	m := Machine{Cores: runtime.NumCPU(), Go: runtime.Version(), Processor: procField("/proc/cpuinfo", "model name")}
	if _, err := fmt.Sscanf(procField("/proc/meminfo", "MemTotal"), "%d", &m.MemoryMB); err == nil {
		m.MemoryMB /= 1024
	}

	if data, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(data))
	}

	if out, err := exec.Command("git", "describe", "--always", "--dirty").Output(); err == nil {
		m.Commit = strings.TrimSpace(string(out))
	}

	return m
}

// procField returns the value of a "name: value" line in a /proc file.
func procField(file, name string) string {
	data, err := os.ReadFile(file)
	if err != nil {
		return ""
	}

	for line := range strings.Lines(string(data)) {
		if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == name {
			return strings.TrimSpace(v)
		}
	}

	return ""
}
