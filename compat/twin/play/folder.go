package play

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
)

// updateFolder does to the user's files what the latest step says. The current project was in oldFolder before it.
func (s *side) updateFolder(ctx context.Context, oldFolder string) error {
	step, folder := s.state.Step(), s.state.Current.Folder
	switch step.Verb() {
	case "rename":
		return os.Rename(s.reach(oldFolder), s.reach(folder))
	case "clone":
		return s.mustRun(ctx, "", "git clone --quiet "+oldFolder+" "+folder)
	case "commit":
		return s.mustRun(ctx, folder, "git init --quiet && git add --all && git commit --quiet --allow-empty -m work")
	case "ignore":
		return appendLine(s.reach(folder, ".gitignore"), "/"+step[1])
	case "mkdir":
		return os.MkdirAll(s.reach(folder, step[1]), 0o755)
	case "remove":
		return os.RemoveAll(s.reach(folder, step[1]))
	case "touch":
		return editFile(s.reach(folder, step[1]), "")
	case "edit":
		return editFile(s.reach(folder, step[1]), history.NewMark(history.User, s.state.Now()))
	case "move-folder":
		return s.moveHostFolder(step[1], step[2])
	}
	return s.writeProject()
}

// editFile appends a mark to a file, or else only creates it.
func editFile(file string, mark history.Mark) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}

	// In a clone that lacks a mounted file, Docker makes a folder in its place.
	if info, err := os.Stat(file); err == nil && info.IsDir() {
		return nil
	}
	if mark == "" {
		return os.WriteFile(file, nil, 0o644)
	}
	return appendLine(file, string(mark))
}

// writeProject writes the Compose file and the Dockerfile, if the step has changed them.
func (s *side) writeProject() error {
	var defaultRestart string
	if s.isDocker {
		defaultRestart = judge.DefaultRestart
	}

	files, err := s.state.Files(defaultRestart)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.reach(s.state.Current.Folder), 0o755); err != nil {
		return err
	}

	for name, content := range files {
		file := s.reach(s.state.Current.Folder, name)
		if old, err := os.ReadFile(file); err == nil && string(old) == string(content) {
			continue
		}
		if err := os.WriteFile(file, content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// moveHostFolder renames a folder on each host that has it.
func (s *side) moveHostFolder(from, to string) error {
	for _, host := range s.listLiveHosts() {
		err := os.Rename(filepath.Join(host.Folders(), from), filepath.Join(host.Folders(), to))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
