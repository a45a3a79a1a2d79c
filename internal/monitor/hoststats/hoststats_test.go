package hoststats

import (
	"math"
	"os"
	"testing"
	"testing/fstest"

	"shoal.dev/shoal/internal/lib/usage"
)

func TestMeasure(t *testing.T) {
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"proc/stat":                 "cpu  100 100 100 900 500 100 100 700 0 0\n",
		"proc/meminfo":              "MemTotal: 8 kB\nMemAvailable: 6 kB\nSwapTotal: 4 kB\nSwapFree: 3 kB\n",
		"proc/net/dev":              "head\nhead\neth0: 11 0 0 0 0 0 0 0 12 0 0 0 0 0 0 0\nveth0: 5 0 0 0 0 0 0 0 5 0 0 0 0 0 0 0\n",
		"proc/diskstats":            "8 0 sda 0 0 2 0 0 0 3 0 0 0 0\n8 1 sda1 0 0 2 0 0 0 3 0 0 0 0\n",
		"sys/class/net/eth0/device": "",
		"sys/block/sda/device":      "",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}

	root := t.TempDir()
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}

	got := Measure(root, root)
	for counter, want := range map[usage.Counter]float64{
		usage.CPUSeconds: 5, usage.IOWaitSeconds: 5, usage.StealSeconds: 7, usage.MemoryBytes: 2048, usage.SwapBytes: 1024,
		usage.ReceivedBytes: 11, usage.SentBytes: 12, usage.ReadBytes: 1024, usage.WrittenBytes: 1536,
	} {
		if got[counter] != want {
			t.Errorf("counter %d is %v, want %v", counter, got[counter], want)
		}
	}

	if !math.IsNaN(got[usage.PressureSeconds]) || math.IsNaN(got[usage.DiskSizeBytes]) {
		t.Errorf("pressure %v without its file, disk size %v", got[usage.PressureSeconds], got[usage.DiskSizeBytes])
	}
}
