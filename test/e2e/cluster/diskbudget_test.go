package cluster_test

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// Together, the two floods write more than the disk holds.
const floodingStack = `services:
  db:
    build: .
    init: true
    command: sh -c 'head -c 250000000 /dev/urandom >/data/file; echo ready; sleep 1d'
    volumes: [data:/data]
  flood:
    image: busybox
    init: true
    command: sh -c 'seq -s , 2000 >/f; for i in $$(seq 7); do cat /f /f >/g; mv /g /f; done;
      for i in $$(seq 1000); do cat /f; done; echo finished; sleep 1d'
    deploy: {replicas: 2}
volumes:
  data:
`

// TestDiskBudget floods the logs of a small server, and backs up a volume that fits only without the build cache.
func TestDiskBudget(t *testing.T) {
	tl := e2e.NewLabWith(t, lab.Options{Nodes: 1, Small: &lab.SmallServer{}})
	tl.CreateSwarm(1, 1)
	tl.CLI(1, "pull", "busybox")

	dir := t.TempDir()
	tl.Check(os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(floodingStack), 0o600))
	tl.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), fmt.Appendf(nil, wastefulDockerfile, 1), 0o600))
	tl.CLI(1, "deploy", "--detach", "-p", "shop", "-f", filepath.Join(dir, "compose.yaml"))

	for service, want := range map[string]string{"shop_flood": "finished\nfinished", "shop_db": "ready"} {
		tl.WaitFor(5*time.Minute, service+" has written everything", func(context.Context) error {
			if out, err := tl.TryCLI(1, "service", "logs", "--raw", "--tail", "1", service); out != want {
				return fmt.Errorf("got %.40q and %v", out, err)
			}
			return nil
		})
	}

	tl.WaitFor(2*time.Minute, "system df agrees with du, and the logs are within their shares",
		func(ctx context.Context) error { return checkDiskReport(tl, ctx) })

	// The backup needs 300 MB, and the build cache has 100 MB.
	data := tl.Host(1).Data
	var disk syscall.Statfs_t
	tl.Check(syscall.Statfs(data, &disk))
	room := int64(disk.Bavail-(disk.Blocks-disk.Bfree+disk.Bavail)/10) * disk.Bsize
	tl.Check(tl.Command(t.Context(), 1, "fallocate", "-l", fmt.Sprint(room-260e6), data+"/ballast").Run())
	t.Log(tl.CLI(1, "system", "df"))

	tl.CLI(1, "backup", "create", "local", filepath.Join(tl.Dir(), "backups"))
	tl.CLI(1, "volume", "update", "--backup", "local", "shop_data")

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	_, err := tl.Shoal(ctx, 1, "volume", "backup", "shop_data")
	tl.Check(err)
	t.Log(tl.CLI(1, "system", "df"))
}

func checkDiskReport(tl *e2e.TestLab, ctx context.Context) error {
	report := tl.CLI(1, "system", "df")
	readSize := func(row string) float64 {
		match := regexp.MustCompile(`(?m)^` + row + ` +(\S+)`).FindStringSubmatch(report)
		if match == nil {
			tl.T.Fatalf("no row %q in:\n%s", row, report)
		}

		size, err := units.FromHumanSize(match[1])
		tl.Check(err)
		return float64(size)
	}

	out, err := tl.Command(ctx, 1, "du", "-sxB1", tl.Host(1).Data).Output()
	if err != nil {
		return err
	}
	du, err := strconv.ParseFloat(strings.Fields(string(out))[0], 64)
	tl.Check(err)

	// The retained logs must have been compressed, or that would make room for the backup later.
	const share, compressed = 108e6, 20e6
	isBounded := readSize("Container logs") < share && readSize("Retained logs") < compressed
	isExplained := math.Abs(readSize("Total")-du) < du/20 && readSize("shop") >= 250e6
	if !isBounded || !isExplained {
		return fmt.Errorf("du shows %.0f bytes, and system df:\n%s", du, report)
	}
	return nil
}
