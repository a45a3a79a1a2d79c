package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/test/e2e"
)

// maxRestingMemory is the PSS, in kB, that all of Shoal's processes on a small server may have together at rest.
const maxRestingMemory = 140_000

// checkDiskBudget waits until each kind of data is within its share, and Shoal's account is within 5 % of the kernel's.
func checkDiskBudget(tl *e2e.TestLab) {
	var report shoalapi.DiskReport
	defer func() {
		for _, c := range report.Categories {
			tl.T.Logf("%-16s %7d kB, %5d inodes; share: %d kB", c.Name, c.Size>>10, c.Inodes, c.Limit>>10)
		}
	}()

	tl.WaitFor(time.Minute, "the disk is within its budget", func(context.Context) (err error) {
		status, body := tl.CallAPI(1, http.MethodGet, shoalapi.PathDisk, "")
		if status != http.StatusOK {
			tl.T.Fatalf("got %d %s", status, body)
		}
		report = shoalapi.DiskReport{}
		tl.Check(json.Unmarshal([]byte(body), &report))

		var explained int64
		for _, c := range report.Categories {
			explained += c.Size
			if c.Limit > 0 && c.Size > c.Limit {
				err = errors.Join(err, fmt.Errorf("%s: got %d bytes, want at most %d", c.Name, c.Size, c.Limit))
			}
		}

		var disk syscall.Statfs_t
		tl.Check(syscall.Statfs(tl.Host(1).Data, &disk))
		used := int64(disk.Blocks-disk.Bfree) * disk.Bsize
		if max(used-explained, explained-used) > used/20 {
			err = errors.Join(err, fmt.Errorf("the report explains %d bytes, and %d are used", explained, used))
		}
		return err
	})
}

// checkMemoryAtRest waits until Shoal's processes are within maxRestingMemory.
func checkMemoryAtRest(tl *e2e.TestLab) {
	var table string
	defer func() { tl.T.Log("PSS at rest:\n" + table) }()

	// The builder exits after two idle minutes.
	tl.WaitFor(4*time.Minute, "Shoal's processes rest", func(context.Context) error {
		var total int
		total, table = tl.MeasurePSS()
		if strings.Contains(table, e2e.BuilderProcess) {
			return errors.New("the builder still runs")
		}
		if total == 0 || total > maxRestingMemory {
			return fmt.Errorf("got %d kB, want at most %d", total, maxRestingMemory)
		}
		return nil
	})
}
