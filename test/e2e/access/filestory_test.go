package access_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// wikiStack has a named volume and a ./ mount, on another node than the console's.
const wikiStack = `services:
  app:
    image: busybox:latest
    command: [sleep, "%d"]
    stop_signal: SIGKILL
    volumes: ["data:/data", "./conf:/conf"]
    deploy:
      placement: {constraints: [node.hostname == node3]}
      update_config: {monitor: 1ms}
volumes:
  data: {labels: {shoal.checkpoint: 1h}}
`

// fileStory is an operator of the stack wiki.
type fileStory struct {
	story
	dir string // of the project
}

func tellFileStories(tl *e2e.TestLab) {
	s := fileStory{story{tl: tl}, tl.T.TempDir()}
	s.writeFile("conf/app.ini", "from the project\n")
	s.deployWiki(9998)
	s.runInWiki(`cd /data; mkdir pages; printf 'first\r\n' >pages/home.txt; chown -R 33:34 pages; chmod 640 pages/*
		echo '<script>document.title="run"</script>' >'<img src=x>.html'; ln -s / out`)
	s.deployWiki(9999) // takes a checkpoint

	b := startTeamBrowser(tl)
	link := tl.CLI(1, "console", "user", "create", "--safe-policy=false", "--role", "operator:wiki", "olga")
	s.Page = b.Open(tl.T, link, browser.Options{})
	s.acceptInvitation("wiki")
	s.readFiles()
	s.editFile()
	s.editMountedFolder()
	s.openLargeFolder()
	s.uploadWhileStopped()

	s.Page = b.Open(tl.T, startPersonalConsole(tl), browser.Options{})
	s.removeSetAside()

	s.Press("Audit log")
	s.See(`wiki_data write: "pages/home.txt" olga`, `read: "pages/home.txt" in a checkpoint olga`, "wiki_data@1 remove")
}

func (s fileStory) writeFile(name, content string) {
	file := filepath.Join(s.dir, name)
	_ = os.Mkdir(filepath.Dir(file), 0o755) // it may exist
	if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
		s.tl.T.Fatal(err)
	}
}

func (s fileStory) deployWiki(version int) {
	s.writeFile("compose.yaml", fmt.Sprintf(wikiStack, version))
	s.tl.CLI(1, "compose", "-p", "wiki", "-f", filepath.Join(s.dir, "compose.yaml"), "up", "-d", "--wait")
}

func (s fileStory) runInWiki(script string) string {
	return s.tl.CLI(1, "exec", "wiki_app.1", "sh", "-ec", script)
}

func (s fileStory) wantText(got any, want string) {
	s.tl.T.Helper()
	if text := fmt.Sprintf("%s", got); text != want {
		s.tl.T.Errorf("got %q, want %q", text, want)
	}
}

func (s fileStory) seeText(want string) {
	s.Until(fmt.Sprintf(`document.querySelector("textarea")?.value === %q`, want))
}

func (s fileStory) chooseVersion(text string) {
	s.See(text)
	s.Eval(fmt.Sprintf(`(() => {
		const list = document.querySelector("main select");
		list.value = [...list.options].find((option) => option.text.startsWith(%q)).value;
		return String(list.dispatchEvent(new Event("input")));
	})()`, text))
	s.See("read-only")
}

func (s fileStory) readFiles() {
	s.Press("Stacks", "wiki", "wiki_data")
	s.See("pages/", "out → /", "Live volume on node3")
	s.Inspect()
	if archive := s.Download("Download pages", "pages.tar"); !bytes.Contains(archive, []byte("pages/home.txt")) {
		s.tl.T.Errorf("the folder's archive lacks its file: %q", archive)
	}

	top := s.Eval("location.hash")
	s.Press("<img src=x>.html")
	s.seeText("<script>document.title=\"run\"</script>\n")

	s.Visit(top + "?path=out/etc")
	s.See("no such file or folder")
}

func (s fileStory) editFile() {
	s.Press("wiki_data", "pages/", "home.txt")
	s.seeText("first\n")
	s.Fill("Text of home.txt", "mine\n")
	s.runInWiki(`printf 'theirs\r\n' >/data/pages/home.txt`)
	s.Press("Save")
	s.See("has changed since you opened it")
	s.Inspect()

	s.Press("Reload")
	s.seeText("theirs\n")
	s.Fill("Text of home.txt", "both\n")
	s.Press("Save")
	s.SeeMessage("Saved home.txt")
	s.wantText(s.runInWiki("cd /data; cat pages/home.txt; stat -c '%u:%g %a' pages/home.txt; ls -A | wc -l"),
		"both\r\n33:34 640\n3")

	s.chooseVersion("Checkpoint")
	s.seeText("first\n")
	s.Inspect()
	s.wantText(s.Download("Download home.txt", "home.txt"), "first\r\n")
}

func (s fileStory) editMountedFolder() {
	s.Press("Volumes")
	s.See("wiki_files")
	s.Press(s.Eval(`[...document.links].find((a) => a.text.startsWith("wiki_files")).text`), "app.ini")
	s.Fill("Text of app.ini", "from the console\n")
	s.Press("Save")
	s.SeeMessage("Saved app.ini")
	s.wantText(s.runInWiki("cat /conf/app.ini"), "from the console")
}

func (s fileStory) openLargeFolder() {
	count := 1000
	if testsize.IsFull() {
		count = 100_000
	}

	s.runInWiki(fmt.Sprintf("mkdir /data/many; cd /data/many; seq %d | xargs touch", count))
	s.Press("Volumes", "wiki_data")
	s.See("many/")

	began := time.Now()
	s.Press("many/")
	s.See("1 to 100 of 1")
	s.tl.T.Logf("a folder of %d files opens in %v", count, time.Since(began))

	s.Press("Next")
	s.See("101 to 200 of 1")
	s.Until(`document.querySelector("tbody a").text !== "1"`)
	s.Inspect()
	s.Fill("Filter by name", "999")
	s.SeeIn("tbody tr", "999")
	s.runInWiki("rm -r /data/many")
}

func (s fileStory) uploadWhileStopped() {
	s.Press("Stacks", "wiki", "Stop wiki", "Stop")
	s.See("wiki_app stopped 0/0")

	s.Press("wiki_data", "pages/", "Upload a file")
	s.ChooseFile("home.txt", "uploaded")
	s.Press("Upload")
	s.SeeIn("dialog", "exists already")
	s.Inspect()
	s.Press("Replace a file of that name, whose content is then lost", "Upload")
	s.SeeMessage("Saved home.txt")

	large := strings.Repeat("0123456789", 300_000)
	s.Press("Upload a file")
	s.ChooseFile("ä 100%.txt", large)
	s.Press("Upload")
	s.See("ä 100%.txt 2.9 MiB")
	if got := s.Download("Download ä 100%.txt", "ä 100%.txt"); string(got) != large {
		s.tl.T.Errorf("got %d bytes back, want the %d that were uploaded", len(got), len(large))
	}
}

// removeSetAside runs in the console of `shoal console`, which downloads in another way.
func (s fileStory) removeSetAside() {
	s.tl.CLI(1, "stack", "rollback", "--with-data", "--yes", "wiki")
	s.Press("Volumes")
	s.See("keeps the set-aside data wiki_data@1")
	s.Inspect()

	s.Press("wiki_data@1", "pages/")
	s.wantText(s.Download("Download home.txt", "home.txt"), "uploaded")
	s.Inspect()

	s.Press("Volumes", "Remove wiki_data@1")
	s.Inspect()
	s.Press("Remove")
	s.SeeMessage("Removed wiki_data@1")
	s.SeeNo("set-aside data wiki_data@1")
	s.tl.WaitFor(time.Minute, "node3 has removed the data", func(context.Context) error {
		if out, err := s.tl.TryCLI(3, "volume", "ls", "-q"); err != nil || strings.Contains(out, "wiki_data@1") {
			return fmt.Errorf("got %q (%v)", out, err)
		}
		return nil
	})
}
