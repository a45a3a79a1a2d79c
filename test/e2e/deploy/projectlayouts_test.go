package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// projectLayout is a way to arrange a project that is common, whatever the project's language.
type projectLayout string

const (
	ownProxy     projectLayout = "a proxy in front"
	sharedVolume projectLayout = "a shared volume"
	inHostFolder projectLayout = "a host folder"
	noExec       projectLayout = "a start script without exec"
	secondFile   projectLayout = "a second Compose file"
)

var projectLayouts = []projectLayout{ownProxy, sharedVolume, inHostFolder, noExec, secondFile}

// projectCase is a project with further layouts, on a swarm of some size.
type projectCase struct {
	ordinaryProject
	added []projectLayout
	nodes int
}

// projectCases has each project as it is, and once with the layouts that it lacks. No fewer runs have every pair.
var projectCases = []projectCase{
	{djangoProject, nil, 1},
	{phpProject, nil, 1},
	{nodeProject, nil, 1},
	{javaProject, nil, 1},
	{staticProject, nil, 1},
	{djangoProject, []projectLayout{ownProxy, sharedVolume, inHostFolder, secondFile}, 3},
	{phpProject, []projectLayout{inHostFolder, noExec, secondFile}, 1},
	{nodeProject, projectLayouts, 1},
	{javaProject, projectLayouts, 1},
	{staticProject, projectLayouts, 3},
}

func (c projectCase) isPlain() bool { return len(c.added) == 0 }

func (c projectCase) has(l projectLayout) bool {
	return slices.Contains(c.layouts, l) || slices.Contains(c.added, l)
}

func (c projectCase) title() string {
	if c.isPlain() {
		return c.name
	}
	return c.name + "-layouts"
}

// listFileFlags returns the flags that select the Compose files for production.
func (c projectCase) listFileFlags() []string {
	if !c.has(secondFile) {
		return nil
	}
	return []string{"-f", "compose.yaml", "-f", "compose.prod.yaml"}
}

// writeFiles copies the project into a new folder, arranges it in the case's layouts, and returns the folder.
func (c projectCase) writeFiles(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), c.name)
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(projectsDir, c.name))); err != nil {
		t.Fatal(err)
	}

	for _, l := range c.added {
		applyEdits(t, dir, l.listEdits(c.ordinaryProject, t.TempDir())...)
	}
	return dir
}

// listEdits returns the changes that give a project the layout. folder is an empty one outside the project.
func (l projectLayout) listEdits(p ordinaryProject, folder string) []fileEdit {
	addService := func(text string) fileEdit { return fileEdit{"compose.yaml", "services:\n", "services:\n" + text} }
	const variableFile = "services:\n  %s:\n    environment:\n      %s\n"

	switch l {
	case ownProxy:
		return []fileEdit{
			{"compose.yaml", fmt.Sprintf("    ports:\n      - \"8080:%d\"\n", p.port), ""},
			{"proxy.conf", "", fmt.Sprintf("server { location / { proxy_pass http://%s:%d; } }\n", p.app, p.port)},
			addService(`  proxy:
    image: nginx:1
    restart: always
    ports: ["8080:80"]
    volumes: ["./proxy.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on: [` + p.app + "]\n"),
		}

	case sharedVolume:
		return []fileEdit{addService(`  files:
    image: nginx:1
    restart: always
    volumes: ["` + p.volumeToShare + `:/srv/files:ro"]` + "\n")}

	case inHostFolder:
		return []fileEdit{
			{"compose.yaml", "- " + p.volumeForHost + ":", "- " + folder + ":"},
			{"compose.yaml", "\n  " + p.volumeForHost + ":\n", "\n"},
		}

	case noExec:
		return []fileEdit{
			{"run.sh", "", "echo Starting\n" + p.startCommand + "\n"},
			{"Dockerfile", "", "COPY run.sh /run.sh\n" + `ENTRYPOINT ["sh", "/run.sh"]` + "\n"},
		}

	default:
		// A command without the flags reads the file for development, and the page then has the wrong greeting.
		return []fileEdit{
			{"compose.override.yaml", "", fmt.Sprintf(variableFile, p.app, "GREETING: development")},
			{"compose.prod.yaml", "", fmt.Sprintf(variableFile, p.app, "MODE: production")},
		}
	}
}

func TestProjectCasesHaveEveryPair(t *testing.T) {
	for i, l := range projectLayouts {
		for _, p := range ordinaryProjects {
			if !slices.ContainsFunc(projectCases, func(c projectCase) bool { return c.name == p.name && c.has(l) }) {
				t.Errorf("no case has %s with %s", p.name, l)
			}
		}

		for _, other := range projectLayouts[:i] {
			if !slices.ContainsFunc(projectCases, func(c projectCase) bool { return c.has(l) && c.has(other) }) {
				t.Errorf("no case has %s with %s", other, l)
			}
		}
	}

	if !slices.ContainsFunc(projectCases, func(c projectCase) bool { return c.nodes == 3 }) {
		t.Error("no case has three nodes")
	}
}

// Otherwise only a long run would show that a change to a project has broken a layout or a release.
func TestReleasesFitTheirProjects(t *testing.T) {
	for _, c := range projectCases {
		t.Run(c.title(), func(t *testing.T) {
			dir := c.writeFiles(t)
			applyEdits(t, dir, c.destruction...)()
			for _, release := range c.badReleases {
				applyEdits(t, dir, release.edits...)()
			}
			for _, release := range c.slowReleases {
				applyEdits(t, dir, release.edits...)()
			}
		})
	}
}
