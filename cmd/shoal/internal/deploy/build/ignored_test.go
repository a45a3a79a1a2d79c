package build

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestCopyOfAnIgnoredPathNamesTheIgnoreFile(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFiles(t, map[string]string{
		"compose.yaml":  "services: {web: {build: .}}",
		"Dockerfile":    "FROM scratch",
		".dockerignore": "dist\nabsent",
		"dist/app.js":   "",
		"src/app.ts":    "",
	})

	section := loadStack(t).Builds()[0]
	opened, err := openFolder(section, nil)
	if err != nil {
		t.Fatal(err)
	}

	job := &Job{section: section, folder: opened}
	for _, c := range []struct{ step, message, want string }{
		{"COPY dist /", `"/dist": not found`, "dist is excluded by .dockerignore"},
		{"COPY dist/app.js /", `"/dist/app.js": not found`, "dist/app.js is excluded by .dockerignore"},
		{"COPY dist/*.js /", "lstat /dist: no such file or directory", "dist is excluded by .dockerignore"},
		{"COPY --from=build /dist /", `"/dist": not found`, "not found"},
		{"COPY absent /", `"/absent": not found`, "not found"},
		{"COPY src /", `"/src": not found`, "not found"},
	} {
		err := job.explain(failedError{&shoalapi.BuildFailure{Message: c.message, Step: c.step}}, shoalapi.Builder{})
		if got := strings.Join(strings.Fields(err.Error()), " "); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.step, got, c.want)
		}
	}
}
