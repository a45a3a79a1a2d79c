package logstore

import (
	"bufio"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

const rareWord = "7f3a9c51d2e8b604"

// BenchmarkGigabyte searches 1 GB of access logs, plain and packed, beside grep and zgrep on the same files. Run it
// with -benchtime 1x.
func BenchmarkGigabyte(b *testing.B) {
	n := newTestNode(b)
	n.pieceSize, n.searchTime = pieceSize, searchTime
	c := n.addTask("web")
	n.writeAccessLog(c.LogPath(), 1e9)

	measure := func(name string, want int, count func() int) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			start := cpuTime()
			for b.Loop() {
				if got := count(); got != want {
					b.Fatalf("found %d lines", got)
				}
			}

			b.ReportMetric((cpuTime()-start).Seconds()/float64(b.N), "cpu-s/op")
		})
	}
	search := func(query string) func() int { return func() int { return len(n.find(query)) } }
	grep := func(program string, files ...string) func() int {
		return func() int {
			cmd := exec.Command(program, append([]string{"-F", rareWord}, files...)...)
			cmd.Env = append(os.Environ(), "LC_ALL=C")
			out, _ := cmd.Output() // a failure shows in the count
			return bytes.Count(out, []byte("\n"))
		}
	}
	settle := func(what string) {
		start := cpuTime()
		n.settle()
		b.Logf("%s took %.1f s of CPU; the store has %d MB", what, (cpuTime() - start).Seconds(), n.diskUsage()/1e6)
	}

	settle("indexing")
	measure("plain/word", 1, search(rareWord))
	measure("plain/text", 1, search(`"`+rareWord+`"`))
	measure("plain/grep", 1, grep("grep", c.LogPath()))

	n.removeTask(c)
	settle("packing")
	measure("packed/word", 1, search(rareWord))
	measure("packed/text", 1, search(`"`+rareWord+`"`))
	measure("packed/zgrep", 1, grep("zgrep", n.glob("v1/*/*.gz")...))
}

// BenchmarkManyTasks measures a store at its limit of files. Run it with -benchtime 1x.
func BenchmarkManyTasks(b *testing.B) {
	n := newTestNode(b)
	n.searchTime = time.Hour
	measure := func(work func()) float64 {
		start := cpuTime()
		work()
		return (cpuTime() - start).Seconds() * 1000
	}

	var keeping float64
	for range maxFiles {
		c := n.addTask("job")
		n.must(os.WriteFile(c.LogPath(), entries(time.Now(), "started", "done"), 0o600))
		keeping += measure(func() { n.Keep(c) })
		n.removeTask(c)
	}

	b.ReportMetric(keeping/maxFiles, "cpu-ms/keep")
	b.ReportMetric(measure(n.settle), "cpu-ms/sweep")
	b.ReportMetric(measure(func() { n.wantLines(rareWord) }), "cpu-ms/search")
}

// writeAccessLog writes lines with a random request ID and address each, and the rare word in the middle.
func (n *testNode) writeAccessLog(path string, size int) {
	file, err := os.Create(path)
	n.must(err)
	defer file.Close()

	out := bufio.NewWriterSize(file, 1<<20)
	random := rand.New(rand.NewPCG(1, 1))
	at := time.Now().Add(-12 * time.Hour)
	for i := 0; size > 0; i++ {
		line := fmt.Sprintf("level=info req=%016x from=10.0.%d.%d method=GET path=/api/items/%d status=200 took=%dms",
			random.Uint64(), random.IntN(256), random.IntN(256), random.IntN(100000), random.IntN(900))
		if i == 2_500_000 {
			line += " " + rareWord
		}

		at = at.Add(time.Duration(random.IntN(1e7)))
		written, _ := out.Write(entries(at, line)) // Flush reports a failure
		size -= written
	}

	n.must(out.Flush())
}

// cpuTime returns the CPU time of this process and its finished children.
func cpuTime() (total time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var usage syscall.Rusage
		_ = syscall.Getrusage(who, &usage) // the arguments are valid
		total += time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}

	return total
}
