package upload

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestIgnoreRulesMatchAsInGit(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}

	dir := t.TempDir()
	git := func(args ...string) string {
		cmd := exec.Command("git", args...)
		cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir}
		out, _ := cmd.Output() // check-ignore fails if it ignores nothing
		return string(out)
	}
	git("init", "--template=")
	check(t, os.Mkdir(filepath.Join(dir, "site"), 0o755))

	files := strings.Fields(`a.jpg media/a.jpg site/a.py site/media/a.jpg site/media/.keep site/media/b/c.jpg
		site/x/media`)
	for _, texts := range [][2]string{
		{"media", ""}, {"media/", ""}, {"/media", ""}, {"site/media/ \r\n", ""}, {"# media\n\n[", ""},
		{"*.jpg", "!a.jpg"}, {"", "/media/*\n!/media/.keep"}, {"", "media/\n!media/.keep"}, {"site", "!*"},
		{"**/media/**\n!.keep", ""}, {"site/**/c.jpg", ""}, {"*\n!*/\n!*.py", ""}, {"[!a].jp?", ""},
		{"\ufeffmedia", "*"},
	} {
		check(t, os.WriteFile(filepath.Join(dir, ".gitignore"), []byte(texts[0]), 0o644))
		check(t, os.WriteFile(filepath.Join(dir, "site/.gitignore"), []byte(texts[1]), 0o644))

		got, rules := "", Stack{Dir: dir}.newIgnoreRules(&Folder{Path: "."})
		for _, file := range files {
			if rules.findIgnoredPart(file, false) != "" {
				got += file + "\n"
			}
		}
		if want := git(append([]string{"check-ignore"}, files...)...); got != want {
			t.Errorf("%q: got %q, want %q", texts, got, want)
		}
	}
}
