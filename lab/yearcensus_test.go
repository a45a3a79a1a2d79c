package lab_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// maxRestingMemory is the PSS, in kB, that all of Shoal's processes on a small server may have together at rest.
	maxRestingMemory = 140_000
	// deploysToFillHistory is enough to fill the histories of revisions and tasks.
	deploysToFillHistory = 15

	builderProcess = "shoal-buildkit"
)

// takeCensus counts what host 1 could leak.
func (tl *testLab) takeCensus() map[string]int {
	host := tl.Host(1)
	daemon, err := tl.DaemonPID(1)
	tl.check(err)
	processes, err := tl.Processes(1)
	tl.check(err)
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	tl.check(err)
	goroutines, err := strconv.Atoi(tl.shoal(1, "info", "--format", "{{.NGoroutines}}"))
	tl.check(err)

	// The counters of the last ten minutes' tasks expire by themselves.
	ruleset := tl.runOn(1, "nft list ruleset | grep -v expires")
	countIDs := func(args ...string) int { return len(strings.Fields(tl.shoal(1, append(args, "--quiet")...))) }
	return map[string]int{
		"goroutines":    goroutines,
		"descriptors":   countDescriptors(daemon),
		"processes":     len(processes),
		"mounts":        strings.Count(string(mounts), " "+host.Run) + strings.Count(string(mounts), " "+host.Data),
		"cgroups":       countFilesNamed(host.MemoryCgroup(), "cgroup.procs"),
		"runtime files": countFilesNamed(host.Run, "*"),
		"lines of nft":  strings.Count(ruleset, "\n"),
		"links":         strings.Count(tl.runOn(1, "ip -oneline link"), "link/"),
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

// checkGrowth waits until no count exceeds that of half time by more than its allowance.
func (tl *testLab) checkGrowth(halfTime map[string]int, deploys int) {
	if deploys/2 < deploysToFillHistory {
		tl.t.Skipf("at half time the histories were still filling: deploy at least %d times", 2*deploysToFillHistory)
	}

	allowance := map[string]int{
		"goroutines":  8, // of pooled connections
		"descriptors": spareDescriptors,
		// An unused image stays for an hour unless the disk is short of room. checkDiskBudget bounds their size.
		"images": deploys,
	}

	var end map[string]int
	defer func() {
		for _, what := range slices.Sorted(maps.Keys(end)) {
			tl.t.Logf("%-14s %5d at half time, %5d at the end", what, halfTime[what], end[what])
		}
	}()
	tl.waitFor(time.Second, "nothing has grown", func(context.Context) (err error) {
		end = tl.takeCensus()
		for what, count := range end {
			if limit := halfTime[what] + allowance[what]; count > limit {
				err = errors.Join(err, fmt.Errorf("got %d %s, want at most %d", count, what, limit))
			}
		}
		return err
	})
}

// checkDiskBudget waits until each kind of data is within its share, and Shoal's account is within 5 % of the kernel's.
func (tl *testLab) checkDiskBudget() {
	var report shoalapi.DiskReport
	defer func() {
		for _, c := range report.Categories {
			tl.t.Logf("%-16s %7d kB, %5d inodes; share: %d kB", c.Name, c.Size>>10, c.Inodes, c.Limit>>10)
		}
	}()

	tl.waitFor(time.Minute, "the disk is within its budget", func(context.Context) (err error) {
		status, body := tl.callAPI(1, http.MethodGet, shoalapi.PathDisk, "")
		if status != http.StatusOK {
			tl.t.Fatalf("got %d %s", status, body)
		}
		report = shoalapi.DiskReport{}
		tl.check(json.Unmarshal([]byte(body), &report))

		var explained int64
		for _, c := range report.Categories {
			explained += c.Size
			if c.Limit > 0 && c.Size > c.Limit {
				err = errors.Join(err, fmt.Errorf("%s: got %d bytes, want at most %d", c.Name, c.Size, c.Limit))
			}
		}

		var disk syscall.Statfs_t
		tl.check(syscall.Statfs(tl.Host(1).Data, &disk))
		used := int64(disk.Blocks-disk.Bfree) * disk.Bsize
		if max(used-explained, explained-used) > used/20 {
			err = errors.Join(err, fmt.Errorf("the report explains %d bytes, and %d are used", explained, used))
		}
		return err
	})
}

// checkMemoryAtRest waits until Shoal's processes are within maxRestingMemory.
func (tl *testLab) checkMemoryAtRest() {
	var table string
	defer func() { tl.t.Log("PSS at rest:\n" + table) }()

	// The builder exits after two idle minutes.
	tl.waitFor(4*time.Minute, "Shoal's processes rest", func(context.Context) error {
		var total int
		total, table = tl.measurePSS()
		if strings.Contains(table, builderProcess) {
			return errors.New("the builder still runs")
		}
		if total == 0 || total > maxRestingMemory {
			return fmt.Errorf("got %d kB, want at most %d", total, maxRestingMemory)
		}
		return nil
	})
}

// measurePSS returns the proportional set size, in kB, of all of host 1's processes but the stack's own programs.
func (tl *testLab) measurePSS() (total int, table string) {
	pids, err := tl.Processes(1)
	tl.check(err)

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
