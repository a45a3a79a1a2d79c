// Command copy compares the passes that copy volumes with rsync: the CPU time of both ends, and the bytes between them.
// Neither encrypts. It fails if the copies differ.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	pageSize = 8 << 10
	// restTime lets changes grow old enough for a pass to trust their files' times.
	restTime = 6 * time.Second
)

var noise = rand.NewChaCha8([32]byte{})

// step is a change to the tree, after which both programs copy it.
type step struct {
	name   string
	change func(dir string) error
}

func main() {
	parent := flag.String("dir", "/var/tmp", "`directory` on ext4, XFS or btrfs, with room for three large files")
	files := flag.Int("files", 100_000, "number of small files")
	mebibytes := flag.Int64("size", 2048, "size of the large file in MiB")
	flag.Parse()

	fmt.Println("| CPU seconds / MB sent | Shoal | rsync |\n|---|---|---|")
	pages := *mebibytes << 20 / pageSize
	err := errors.Join(compare(*parent, []step{
		{fmt.Sprintf("%d files", *files), func(dir string) error { return writeFiles(dir, *files, 1) }},
		{"none changed", func(string) error { return nil }},
		{"1% changed", func(dir string) error { return writeFiles(dir, *files, 100) }},
	}), compare(*parent, []step{
		{fmt.Sprintf("a file of %d MiB", *mebibytes), func(dir string) error { return writePages(dir, pages, 1) }},
		{"1% of its pages changed", func(dir string) error { return writePages(dir, pages, 100) }},
	}))
	if err != nil {
		fmt.Fprintln(os.Stderr, "copy:", err)
		os.Exit(1)
	}
}

func writeFiles(dir string, count, stride int) error {
	for i := 0; i < count; i += stride {
		name := fmt.Sprintf("%s/%03d/file-%d", dir, i/500, i)
		content := make([]byte, noise.Uint64()%pageSize)
		_, _ = noise.Read(content) // never fails
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, content, 0o644)); err != nil {
			return err
		}
	}

	return nil
}

func writePages(dir string, pages int64, oneIn uint64) error {
	f, err := os.OpenFile(dir+"/db", os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}

	for i := int64(0); i < pages && err == nil; i++ {
		if noise.Uint64()%oneIn == 0 {
			_, err = io.CopyN(io.NewOffsetWriter(f, i*pageSize), noise, pageSize)
		}
	}

	return errors.Join(err, f.Close())
}

func compare(parent string, steps []step) error {
	dir, err := os.MkdirTemp(parent, "shoal-bench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	src := treecopy.Source{Dir: dir + "/src/", IndexDir: dir + "/index"}
	dst, err := treecopy.OpenCopy(dir + "/shoal")
	if err := errors.Join(err, os.Mkdir(src.Dir, 0o755)); err != nil {
		return err
	}

	for _, s := range steps {
		if err := s.change(src.Dir); err != nil {
			return err
		}

		unix.Sync()
		time.Sleep(restTime)
		ours, err := measure(unix.RUSAGE_SELF, func() (int64, error) { return pull(src, dst) })
		theirs, rsyncErr := measure(unix.RUSAGE_CHILDREN, func() (int64, error) { return rsync(src.Dir, dir+"/rsync") })
		if err := errors.Join(err, rsyncErr); err != nil {
			return err
		}

		fmt.Printf("| %s | %s | %s |\n", s.name, ours, theirs)
	}

	out, err := exec.Command("rsync", "-aHAXcni", "--delete", src.Dir, dst.Dir()).CombinedOutput()
	if len(out) > 0 {
		return fmt.Errorf("the copy differs: %.500s", out)
	}

	return err
}

func measure(who int, run func() (bytes int64, err error)) (string, error) {
	cpu := func() float64 {
		var u unix.Rusage
		_ = unix.Getrusage(who, &u) // fails only for bad arguments
		return time.Duration(u.Utime.Nano() + u.Stime.Nano()).Seconds()
	}

	before := cpu()
	bytes, err := run()
	return fmt.Sprintf("%.1f / %.1f", cpu()-before, float64(bytes)/1e6), err
}

// pull copies one pass through a pipe of the kernel, as rsync does.
func pull(src treecopy.Source, dst *treecopy.Copy) (int64, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	defer r.Close()

	const plenty = 1 << 62
	counted := &io.LimitedReader{R: r, N: plenty}
	_, err = dst.Pull(context.Background(), func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		go func() {
			defer w.Close()
			_ = src.Send(ctx, w, base) // the pass carries the error
		}()
		return io.NopCloser(counted), nil
	})

	return plenty - counted.N, err
}

func rsync(from, to string) (bytes int64, err error) {
	out, err := exec.Command("rsync", "-aHAX", "--delete", "--inplace", "--no-whole-file", "--stats", "--no-h",
		from, to).Output()
	for _, m := range regexp.MustCompile(`Total bytes \w+: (\d+)`).FindAllSubmatch(out, -1) {
		n, _ := strconv.ParseInt(string(m[1]), 10, 64)
		bytes += n
	}

	return bytes, err
}
