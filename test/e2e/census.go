package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// DeploysToFillHistory is enough to fill the histories of revisions and tasks.
	DeploysToFillHistory = 15
	// BuilderProcess is the name of the process that builds images.
	BuilderProcess = "shoal-buildkit"
)

// TakeCensus counts what host 1 could leak.
func (tl *TestLab) TakeCensus() map[string]int {
	host := tl.Host(1)
	daemon, err := tl.DaemonPID(1)
	tl.Check(err)
	processes, err := tl.Processes(1)
	tl.Check(err)
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	tl.Check(err)
	goroutines, err := strconv.Atoi(tl.CLI(1, "info", "--format", "{{.NGoroutines}}"))
	tl.Check(err)

	// The counters of the last ten minutes' tasks expire by themselves.
	ruleset := tl.RunOn(1, "nft list ruleset | grep -v expires")
	countIDs := func(args ...string) int { return len(strings.Fields(tl.CLI(1, append(args, "--quiet")...))) }
	return map[string]int{
		"goroutines":    goroutines,
		"descriptors":   CountDescriptors(daemon),
		"processes":     len(processes),
		"mounts":        strings.Count(string(mounts), " "+host.Run) + strings.Count(string(mounts), " "+host.Data),
		"cgroups":       countFilesNamed(host.MemoryCgroup(), "cgroup.procs"),
		"runtime files": countFilesNamed(host.Run, "*"),
		"lines of nft":  strings.Count(ruleset, "\n"),
		"links":         strings.Count(tl.RunOn(1, "ip -oneline link"), "link/"),
		"containers":    countIDs("ps", "--all"),
		"tasks":         countIDs("stack", "ps", "shop"),
		"configs":       countIDs("config", "ls"),
		"secrets":       countIDs("secret", "ls"),
		"networks":      countIDs("network", "ls"),
		"volumes":       countIDs("volume", "ls"),
		"images":        countIDs("image", "ls", "--all"),
	}
}

// countFilesNamed counts the entries below dir whose names match the pattern, without the containers' own files.
func countFilesNamed(dir, pattern string) (count int) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // files come and go
		name := filepath.Base(path)
		if name == "rootfs" {
			return fs.SkipDir
		}
		if matches, _ := filepath.Match(pattern, name); matches {
			count++
		}
		return nil
	})
	return count
}

// CheckGrowth waits until no count exceeds that of half time by more than its allowance.
func (tl *TestLab) CheckGrowth(halfTime map[string]int, deploys int) {
	if deploys/2 < DeploysToFillHistory {
		tl.T.Skipf("at half time the histories were still filling: deploy at least %d times", 2*DeploysToFillHistory)
	}

	allowance := map[string]int{
		"goroutines":  8, // of pooled connections
		"descriptors": SpareDescriptors,
		// An unused image stays for an hour unless the disk is short of room. checkDiskBudget bounds their size.
		"images": deploys,
	}

	var end map[string]int
	defer func() {
		for _, what := range slices.Sorted(maps.Keys(end)) {
			tl.T.Logf("%-14s %5d at half time, %5d at the end", what, halfTime[what], end[what])
		}
	}()
	tl.WaitFor(time.Second, "nothing has grown", func(context.Context) (err error) {
		end = tl.TakeCensus()
		for what, count := range end {
			if limit := halfTime[what] + allowance[what]; count > limit {
				err = errors.Join(err, fmt.Errorf("got %d %s, want at most %d", count, what, limit))
			}
		}
		return err
	})
}

// MeasurePSS returns the proportional set size, in kB, of all of host 1's processes but the stack's own programs.
func (tl *TestLab) MeasurePSS() (total int, table string) {
	pids, err := tl.Processes(1)
	tl.Check(err)

	for _, pid := range pids {
		// The reads fail if the process has just ended.
		args, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		rollup, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		path, _, _ := strings.Cut(string(args), "\x00")
		program := filepath.Base(path)
		if program == "hello" || program == "sleep" {
			continue
		}

		readField := func(name string) (kB int) {
			_, rest, _ := strings.Cut(string(rollup), "\n"+name+":")
			_, _ = fmt.Sscan(rest, &kB)
			return kB
		}
		total += readField("Pss")
		table += fmt.Sprintf("%7d kB (%6d anonymous) %s\n", readField("Pss"), readField("Pss_Anon"), program)
	}

	return total, table + fmt.Sprintf("%7d kB in all", total)
}
