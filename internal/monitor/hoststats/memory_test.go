package hoststats

import (
	"os"
	"testing"
	"testing/fstest"
)

func TestMeasureMemory(t *testing.T) {
	const meminfo = "MemTotal: 8 kB\nMemAvailable: 6 kB\n"
	for name, c := range map[string]struct {
		files       map[string]string
		free, total int64
	}{
		"no /proc":  {nil, 0, 0},
		"a machine": {map[string]string{"proc/meminfo": meminfo}, 6144, 8192},
		"a limit on the daemon alone": {map[string]string{
			"proc/meminfo":                           meminfo,
			"proc/self/cgroup":                       "0::/shoal.service\n",
			"sys/fs/cgroup/shoal.service/memory.max": "1000\n",
		}, 6144, 8192},
		"a container with cgroup v2": {map[string]string{
			"proc/meminfo":                 meminfo,
			"proc/self/cgroup":             "0::/system.slice/shoal.service\n",
			"sys/fs/cgroup/memory.max":     "4000\n",
			"sys/fs/cgroup/memory.current": "3000\n",
			"sys/fs/cgroup/memory.stat":    "anon 2000\nactive_file 300\ninactive_file 200\n",
		}, 1500, 4000},
		"a container with cgroup v1": {map[string]string{
			"proc/meminfo":     meminfo,
			"proc/self/cgroup": "5:cpu:/\n4:memory:/box/daemon\n",
			"sys/fs/cgroup/memory/box/memory.limit_in_bytes": "4000\n",
			"sys/fs/cgroup/memory/box/memory.usage_in_bytes": "3000\n",
			"sys/fs/cgroup/memory/box/memory.stat":           "inactive_file 1\ntotal_inactive_file 200\n",
		}, 1200, 4000},
	} {
		root, files := t.TempDir(), fstest.MapFS{}
		for path, text := range c.files {
			files[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if err := os.CopyFS(root, files); err != nil {
			t.Fatal(err)
		}

		if free, total := MeasureMemory(root); free != c.free || total != c.total {
			t.Errorf("%s: got %d of %d bytes free, want %d of %d", name, free, total, c.free, c.total)
		}
	}
}
