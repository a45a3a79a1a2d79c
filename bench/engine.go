package bench

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
)

// idleCommand runs until it is killed and does nothing.
var idleCommand = []string{"sleep", "1000"}

func createContainer(ctx context.Context, c *client.Client, cmd []string) (string, error) {
	res, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{Config: &container.Config{
		Image: shellImage,
		Cmd:   cmd,
	}})
	return res.ID, err
}

func startContainer(ctx context.Context, c *client.Client, cmd []string) (string, error) {
	id, err := createContainer(ctx, c, cmd)
	if err != nil {
		return "", err
	}
	_, err = c.ContainerStart(ctx, id, client.ContainerStartOptions{})
	return id, err
}

func removeContainer(ctx context.Context, c *client.Client, id string) error {
	_, err := c.ContainerRemove(ctx, id, client.ContainerRemoveOptions{Force: true})
	return err
}

// measureContainers measures a container's lifecycle from create to forced removal, serially and eight at a time.
func measureContainers(ctx context.Context, tb *testbed, r *Report, _ int) error {
	for _, load := range []struct {
		name      string
		workers   int
		perWorker int
		warmUps   int // per worker
	}{{"alone", 1, 20, 2}, {"8 at a time", 8, 5, 1}} {
		if err := cycleContainers(ctx, tb, load.workers, load.warmUps); err != nil {
			return err
		}

		spent, err := tb.measureCost(func() error { return cycleContainers(ctx, tb, load.workers, load.perWorker) })
		if err != nil {
			return err
		}

		figure := "container create, start, rm -f, " + load.name
		n := load.workers * load.perWorker
		r.record(figure, "ms", ms(spent.wall)/float64(n))
		r.recordCPU(figure, spent, n)
	}

	return nil
}

// cycleContainers has each worker create, start and remove perWorker containers.
func cycleContainers(ctx context.Context, tb *testbed, workers, perWorker int) error {
	c := tb.clients[0]
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() {
			for range perWorker {
				id, err := startContainer(ctx, c, idleCommand)
				if err == nil {
					err = removeContainer(ctx, c, id)
				}
				if err != nil {
					errs[i] = err
					return
				}
			}
		})
	}

	wg.Wait()
	return errors.Join(errs...)
}

// idleContainers is the number of containers that memory use is averaged over.
const idleContainers = 20

// measureMemory measures the overhead of an idle container: its shim, and the growth of the daemons.
func measureMemory(ctx context.Context, tb *testbed, r *Report, _ int) (err error) {
	c := tb.clients[0]
	before, err := tb.daemonPSS(1)
	if err != nil {
		return err
	}

	var ids []string
	defer func() {
		for _, id := range ids {
			err = errors.Join(err, removeContainer(ctx, c, id))
		}
	}()

	for range idleContainers {
		id, err := startContainer(ctx, c, idleCommand)
		if err != nil {
			return err
		}

		ids = append(ids, id)
	}

	after, err := tb.daemonPSS(1)
	if err != nil {
		return err
	}

	shims := map[int]bool{}
	for _, id := range ids {
		res, err := c.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
		if err != nil {
			return err
		}

		shim, err := parentPID(res.Container.State.Pid)
		if err != nil {
			return err
		}

		shims[shim] = true
	}

	var sum float64
	for pid := range shims {
		mb, err := PSS(pid)
		if err != nil {
			return err
		}

		sum += mb
	}

	r.record(fmt.Sprintf("shim memory an idle container, of %d (PSS)", idleContainers), "MB", sum/idleContainers)
	r.record(fmt.Sprintf("daemon memory an idle container, of %d (PSS)", idleContainers),
		"MB", (after-before)/idleContainers)
	return nil
}

func parentPID(pid int) (int, error) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	_, after, _ := strings.Cut(string(data), ") ")
	return strconv.Atoi(strings.Fields(after)[1])
}

// The size of the test log and of its lines, in bytes. The container copies it from a file, so that generating it is
// not timed.
const (
	logBytes     = 64 << 20
	logLineBytes = 128
)

// measureLogs measures the write throughput of a log, between its first and last timestamps, and the read throughput.
// Both daemons use json-file without a size limit.
func measureLogs(ctx context.Context, tb *testbed, r *Report, _ int) (err error) {
	c := tb.clients[0]
	script := fmt.Sprintf("yes %s | head -c %d >/tmp/f; cat /tmp/f", strings.Repeat("x", logLineBytes-1), logBytes)
	id, err := createContainer(ctx, c, []string{"sh", "-c", script})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, removeContainer(ctx, c, id)) }()

	ended := c.ContainerWait(ctx, id, client.ContainerWaitOptions{Condition: container.WaitConditionNextExit})
	if _, err := c.ContainerStart(ctx, id, client.ContainerStartOptions{}); err != nil {
		return err
	}

	select {
	case res := <-ended.Result:
		if res.StatusCode != 0 {
			return fmt.Errorf("the log writer exited with code %d", res.StatusCode)
		}
	case err := <-ended.Error:
		return err
	}

	first, _, err := readLog(ctx, c, id, "all", 1)
	if err != nil {
		return err
	}

	last, _, err := readLog(ctx, c, id, "1", 1)
	if err != nil {
		return err
	}

	r.record("log written", "MB/s", logBytes/1e6/last.Sub(first).Seconds())
	begin := time.Now()
	_, n, err := readLog(ctx, c, id, "all", 0)
	if err != nil {
		return err
	}
	if n != logBytes {
		return fmt.Errorf("the log has %d bytes, not %d", n, logBytes)
	}

	r.record("log read", "MB/s", logBytes/1e6/time.Since(begin).Seconds())
	return nil
}

// readLog reads the given number of log lines, or all if lines is 0, and counts their bytes. Unless lines is 0, it
// also returns the first timestamp.
func readLog(
	ctx context.Context,
	c *client.Client,
	id, tail string,
	lines int,
) (first time.Time, bytes int, err error) {
	o := client.ContainerLogsOptions{ShowStdout: true, Tail: tail, Timestamps: lines > 0}
	body, err := c.ContainerLogs(ctx, id, o)
	if err != nil {
		return first, 0, err
	}
	defer body.Close()

	in := bufio.NewReaderSize(body, 1<<20)
	var head [8]byte // the stream, three zeros, the length of the frame
	for i := 0; lines == 0 || i < lines; i++ {
		if _, err := io.ReadFull(in, head[:]); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return first, bytes, err
		}

		size := int(binary.BigEndian.Uint32(head[4:]))
		if !o.Timestamps {
			if _, err := in.Discard(size); err != nil {
				return first, bytes, err
			}

			bytes += size
			continue
		}

		frame := make([]byte, size)
		if _, err := io.ReadFull(in, frame); err != nil {
			return first, bytes, err
		}

		stamp, rest, _ := strings.Cut(string(frame), " ")
		if i == 0 {
			first, err = time.Parse(time.RFC3339Nano, stamp)
			if err != nil {
				return first, bytes, err
			}
		}

		bytes += len(rest)
	}

	return first, bytes, nil
}
