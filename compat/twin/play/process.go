package play

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
)

// process is the program in a container, once it is ready. The test reaches it through /proc, which
// works alike under both engines, and which neither of them can notice.
type process struct {
	pid int
	// subject is the service's name, with a suffix for a one-off container.
	subject string
	env     map[string]string
}

var parentLine = regexp.MustCompile(`(?m)^PPid:\t(\d+)$`)

// listProcesses returns the containers' processes. The lab has a PID namespace of its own, so they are all ours.
func listProcesses() ([]process, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}

	var all []process
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			if p, ok := readProcess(pid); ok {
				all = append(all, p)
			}
		}
	}
	return all, nil
}

// readProcess reports false for any other process, and for one that has ended meanwhile.
func readProcess(pid int) (process, bool) {
	read := func(id, file string) string {
		content, _ := os.ReadFile(filepath.Join("/proc", id, file))
		return strings.TrimSpace(string(content))
	}

	id := strconv.Itoa(pid)
	name := read(id, "comm")
	role, isOurs := strings.CutPrefix(name, "twin-")
	if !isOurs {
		return process{}, false
	}

	// The program's children have its name for a moment.
	parent := parentLine.FindStringSubmatch(read(id, "status"))
	if parent == nil || read(parent[1], "comm") == name {
		return process{}, false
	}

	p := process{pid: pid, env: map[string]string{}}
	for variable := range strings.SplitSeq(read(id, "environ"), "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		p.env[name] = value
	}

	p.subject = p.env["SERVICE"]
	if role == oneOffRole {
		p.subject += judge.OneOffSuffix
	}
	return p, p.env["SERVICE"] != ""
}

// findProcesses returns the processes of one subject.
func findProcesses(subject string) ([]process, error) {
	all, err := listProcesses()
	return slices.DeleteFunc(all, func(p process) bool { return p.subject != subject }), err
}

// reach returns the path by which the test opens a file of the container.
func (p process) reach(file string) string {
	return filepath.Join("/proc", strconv.Itoa(p.pid), "root", file)
}

// describeRelease returns the versions of the process's settings, image and built code.
func (p process) describeRelease() string {
	code, _ := os.ReadFile(p.reach("/code")) // only a built image has it
	versions := []string{"settings" + p.env["RELEASE"], "image" + p.env["IMAGE_VERSION"]}
	return strings.Join(append(versions, strings.Fields(string(code))...), "+")
}

// withoutMarks has the names that a mount of the project's folder shows, and that hold no marks.
var withoutMarks = []string{".git", ".gitignore", history.ComposeFile, "Dockerfile"}

// readMarks returns the marks in each of the container's files.
func (p process) readMarks() (map[string][]string, error) {
	marks := map[string][]string{}
	root := os.DirFS(p.reach("/"))
	visit := func(file string, entry fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(withoutMarks, entry.Name()):
			return fs.SkipDir
		case entry.IsDir() || slices.Contains(withoutMarks, entry.Name()):
			return nil
		}

		content, err := fs.ReadFile(root, file)
		marks["/"+file] = strings.Fields(string(content))
		return err
	}

	folders := []string{history.OwnFolder, history.MountsFolder, history.ImageVolume, history.SecretsFolder}
	for _, folder := range folders {
		if err := fs.WalkDir(root, folder[1:], visit); err != nil {
			return nil, err
		}
	}

	// A process that has ended seems to have no files at all.
	_, err := os.Stat(p.reach(history.OwnFolder))
	return marks, err
}

// listFiles returns the file with a name in the container's own folder and in each mounted folder, and the files that
// are mounted themselves.
func (p process) listFiles(service *history.Service, name string) (inFolders, mounted []string) {
	inFolders = []string{p.reach(filepath.Join(history.OwnFolder, name))}
	for _, mount := range service.Running().AllMounts() {
		switch info, err := os.Stat(p.reach(mount.Target)); {
		case err != nil: // a failed deploy has not brought this mount
		case info.IsDir():
			inFolders = append(inFolders, p.reach(filepath.Join(mount.Target, name)))
		default:
			mounted = append(mounted, p.reach(mount.Target))
		}
	}
	return inFolders, mounted
}

// write appends a mark wherever the container can write. If only one side can, the comparison shows that.
func (p process) write(service *history.Service, name string, mark history.Mark) error {
	for _, file := range slices.Concat(p.listFiles(service, name)) {
		if err := appendLine(file, string(mark)); err != nil && !errors.Is(err, syscall.EROFS) {
			return err
		}
	}
	return nil
}

// delete removes the file with a name wherever the container can.
func (p process) delete(service *history.Service, name string) error {
	files, _ := p.listFiles(service, name)
	for _, file := range files {
		if err := os.RemoveAll(file); err != nil && !errors.Is(err, syscall.EROFS) {
			return err
		}
	}
	return nil
}

// appendLine keeps the file's inode, without which a container would not see the change of a mounted file.
func appendLine(file, line string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = f.WriteString(line + "\n")
	return err
}
