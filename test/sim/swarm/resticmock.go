package swarm

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// resticTime is how long each command of restic takes.
const resticTime = 300 * time.Millisecond

// resticMock keeps backup repositories in memory. It has no passwords and no locks, and saves no subfolders.
type resticMock struct {
	mu        sync.Mutex
	snapshots []resticSnapshot
	count     int // includes the forgotten snapshots
}

// resticSnapshot has the fields that `restic snapshots` prints, and the contents.
type resticSnapshot struct {
	ID, Hostname string
	Time         time.Time
	Tags, Paths  []string

	repository string
	files      map[string][]byte      // by absolute path
	infos      map[string]os.FileInfo // the same, with the folder
}

// resticCall is a parsed command line.
type resticCall struct {
	*exec.Cmd
	verb     string
	operands []string
	options  map[string][]string
}

func parseResticCall(cmd *exec.Cmd) resticCall {
	c := resticCall{Cmd: cmd, options: map[string][]string{}}
	for _, arg := range cmd.Args[1:] {
		switch name, value, _ := strings.Cut(arg, "="); {
		case strings.HasPrefix(name, "--"):
			c.options[name] = append(c.options[name], value)
		case c.verb == "":
			c.verb = arg
		default:
			c.operands = append(c.operands, arg)
		}
	}
	return c
}

func (c resticCall) option(name string) string { return cmp.Or(c.options[name]...) }

// selects reports whether the command's repository, tags and IDs fit a snapshot.
func (c resticCall) selects(s resticSnapshot) bool {
	tags := c.options["--tag"]
	hasTag := len(tags) == 0 || slices.ContainsFunc(tags, func(tag string) bool { return slices.Contains(s.Tags, tag) })

	isID := func(id string) bool { return id == "latest" || strings.HasPrefix(s.ID, id) }
	hasID := len(c.operands) == 0 || slices.ContainsFunc(c.operands, isID)
	return s.repository == c.option("--repo") && hasTag && hasID
}

// run is a restic.Mock.
func (m *resticMock) run(ctx context.Context, cmd *exec.Cmd) error {
	select {
	case <-time.After(resticTime):
	case <-ctx.Done():
		return ctx.Err()
	}

	output, err := m.answer(parseResticCall(cmd))
	if err == nil && cmd.Stdout != nil {
		_, err = cmd.Stdout.Write(output)
	}
	return err
}

func (m *resticMock) answer(c resticCall) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	selected := slices.DeleteFunc(slices.Clone(m.snapshots), func(s resticSnapshot) bool { return !c.selects(s) })
	switch c.verb {
	case "cat", "list", "prune": // every repository exists, and none is large
		return nil, nil
	case "snapshots":
		return json.Marshal(selected)
	case "backup":
		return m.addSnapshotLocked(c)
	case "forget":
		m.snapshots = slices.DeleteFunc(m.snapshots, c.selects)
		return nil, nil
	}

	if len(selected) == 0 {
		return nil, fmt.Errorf("no snapshot matches %q", c.Args)
	}
	switch s := selected[len(selected)-1]; c.verb {
	case "stats":
		return json.Marshal(mapping{"total_size": s.size()})
	case "dump":
		return s.files[c.operands[1]], nil
	case "restore":
		return nil, s.writeFolder(c.option("--target"))
	}
	return nil, fmt.Errorf("the mock has no command %q", c.verb)
}

func (m *resticMock) addSnapshotLocked(c resticCall) (summary []byte, err error) {
	m.count++
	s := resticSnapshot{
		ID:         fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, m.count))),
		Hostname:   c.option("--host"),
		Time:       time.Now(),
		Tags:       strings.Split(c.option("--tag"), ","),
		Paths:      []string{"/" + cmp.Or(c.option("--stdin-filename"), cmp.Or(c.operands...))},
		repository: c.option("--repo"),
		files:      map[string][]byte{},
		infos:      map[string]os.FileInfo{},
	}
	if given, err := time.Parse(time.DateTime, c.option("--time")); err == nil {
		s.Time = given
	}

	if c.Stdin != nil {
		s.files[s.Paths[0]], err = io.ReadAll(c.Stdin)
	} else {
		err = s.readFolder(c.Dir)
	}
	if err != nil {
		return nil, err
	}

	m.snapshots = append(m.snapshots, s)
	return json.Marshal(mapping{"snapshot_id": s.ID, "total_bytes_processed": s.size()})
}

// listFilesNamed returns the contents of all files with a name, in all snapshots.
func (m *resticMock) listFilesNamed(name string) (contents [][]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, s := range m.snapshots {
		for path, data := range s.files {
			if filepath.Base(path) == name {
				contents = append(contents, data)
			}
		}
	}
	return contents
}

func (s resticSnapshot) size() (bytes int) {
	for _, data := range s.files {
		bytes += len(data)
	}
	return bytes
}

func (s resticSnapshot) readFolder(parent string) error {
	return filepath.Walk(parent+s.Paths[0], func(path string, info os.FileInfo, err error) error {
		name := strings.TrimPrefix(path, parent)
		s.infos[name] = info
		if err == nil && !info.IsDir() {
			s.files[name], err = os.ReadFile(path)
		}
		return err
	})
}

func (s resticSnapshot) writeFolder(parent string) error {
	if err := os.MkdirAll(parent+s.Paths[0], 0o755); err != nil {
		return err
	}

	for path, data := range s.files {
		if err := os.WriteFile(parent+path, data, 0o600); err != nil {
			return err
		}
	}

	for path, info := range s.infos {
		if err := os.Chmod(parent+path, info.Mode()); err != nil {
			return err
		}
		if err := os.Chtimes(parent+path, info.ModTime(), info.ModTime()); err != nil {
			return err
		}
	}
	return nil
}
