package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestReadPackage(t *testing.T) {
	tests := []struct {
		name, source, test string
		want               pkg
	}{
		{"pure", "func F() {}", "package a\nfunc TestA() {}\nfunc TestMain() {}\nfunc helper() {}",
			pkg{tests: []string{"TestA"}}},
		{"a go statement", "func F() { go F() }", "package a", pkg{concurrent: true}},
		{"a lock", "var mu sync.Mutex", "package a", pkg{concurrent: true}},
		{"a group in a test", "", "package a\nfunc f() { wg.Go(f) }", pkg{concurrent: true}},
		{"not with the detector", "", "//go:build !race\n\npackage a\nfunc FuzzA() {}",
			pkg{tests: []string{"FuzzA"}, noRace: []string{"FuzzA"}}},
		{"with and without it", "", "//go:build linux && (race || !race)\n\npackage a\nfunc TestA() {}",
			pkg{tests: []string{"TestA"}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.want.dir = t.TempDir()
			for name, text := range map[string]string{"a.go": "package a\n" + tt.source, "a_test.go": tt.test} {
				if err := os.WriteFile(filepath.Join(tt.want.dir, name), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}

			got, err := readPackage(tt.want.dir, []string{"a.go", "a_test.go"})
			if err != nil {
				t.Fatal(err)
			}

			if d := cmp.Diff(tt.want, got, cmp.AllowUnexported(pkg{}), cmpopts.EquateEmpty()); d != "" {
				t.Error(d)
			}
		})
	}
}

func exampleSuite(race bool) suite {
	return suite{
		packages: []pkg{
			{dir: "pure", base: "pure", tests: []string{"TestPure", "TestSlow"}},
			{dir: "a/busy", base: "busy", tests: []string{"TestBusy", "TestBubble"}, noRace: []string{"TestBubble"},
				concurrent: true},
			{dir: "b/busy", base: "busy", namesakes: 1, tests: []string{"TestHeavy"}, concurrent: true},
			{dir: "lab", base: "lab", tests: []string{"TestEdge", "TestChaos", "TestPages"}, concurrent: true},
		},
		pages: []string{"tutorial", "zones"},
		ci:    testList{"b/busy": {"TestHeavy"}, "a/busy": {"TestBusy/rare"}},
		long: testList{
			"pure":   {"TestSlow"},
			"b/busy": {raceOnly},
			"lab":    {raceOnly, "TestChaos", "TestPages/zones"},
		},
		race: race,
	}
}

func TestSubjectsGetLabsAndOneBuild(t *testing.T) {
	s := suite{packages: []pkg{
		{dir: "internal/volume", base: "volume", tests: []string{"TestUnit"}},
		{dir: "test/e2e/deploy", base: "deploy", tests: []string{"TestA", "TestB"}},
		{dir: "test/e2e/volume", base: "volume", tests: []string{"TestC"}},
	}}
	countNamesakes(s.packages)
	jobs, err := s.planJobs(usual, "")
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, j := range jobs {
		got = append(got, fmt.Sprint(j.name, " ", j.isLab(), " ", j.program()))
	}

	want := []string{
		"internal/volume false bin/tests/plain1/volume.test",
		"test/e2e/deploy:TestA true bin/tests/plain0/deploy.test",
		"test/e2e/deploy:TestB true bin/tests/plain0/deploy.test",
		"test/e2e/volume:TestC true bin/tests/plain0/volume.test",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestPlanJobs(t *testing.T) {
	const labSkip = ` skip=^TestChaos$|^TestPages$/^zones$`
	tests := []struct {
		name, speed, run string
		race             bool
		want             []string
	}{
		{"usual", usual, "", true, []string{
			"plain0/pure.test run= skip=^TestSlow$",
			"plain0/busy.test run= skip=^TestBusy$/^rare$",
			"plain0/lab.test run=^(TestEdge)$" + labSkip,
			"plain0/lab.test run=^TestPages$/^tutorial$" + labSkip,
		}},
		{"CI", full, "", true, []string{"race0/busy.test run= skip=", "plain1/busy.test run=^TestHeavy$ skip="}},
		{"CI without a compiler", full, "", false, []string{
			"plain0/busy.test run=^TestBusy$/^rare$ skip=",
			"plain1/busy.test run=^TestHeavy$ skip=",
		}},
		{"CI with a pattern", full, ".", true, []string{
			"plain0/pure.test run=. skip=^TestSlow$",
			"race0/busy.test run=. skip=",
			"plain0/busy.test run=^(TestBubble)$ skip=",
			"plain1/busy.test run=. skip=",
			"plain0/lab.test run=^(TestEdge)$" + labSkip,
			"plain0/lab.test run=^TestPages$/^tutorial$" + labSkip,
		}},
		{"long", thorough, "", true, []string{
			"race0/pure.test run= skip=",
			"race0/busy.test run= skip=",
			"plain0/busy.test run=^(TestBubble)$ skip=",
			"race1/busy.test run= skip=",
			"race0/lab.test run=^(TestEdge)$ skip=",
			"race0/lab.test run=^(TestChaos)$ skip=",
			"race0/lab.test run=^TestPages$/^tutorial$ skip=",
			"race0/lab.test run=^TestPages$/^zones$ skip=",
		}},
		{"no compiler", thorough, "Bu", false, []string{"plain0/busy.test run=Bu skip="}},
		{"one without the detector", full, "Bubble", true, []string{"plain0/busy.test run=^(TestBubble)$ skip="}},
		{"one page", thorough, "TestPages/zones", true, []string{"race0/lab.test run=^TestPages$/^zones$ skip="}},
		{"a subtest", thorough, "Edge/http", true, []string{"race0/lab.test run=^(TestEdge)$/http skip="}},
		{"a long one", full, "TestChaos", true, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			jobs, err := exampleSuite(tt.race).planJobs(tt.speed, tt.run)
			if err != nil {
				t.Fatal(err)
			}

			var got []string
			for _, j := range jobs {
				got = append(got, strings.TrimPrefix(j.program(), "bin/tests/")+" run="+j.run+" skip="+j.skip)
			}

			if d := cmp.Diff(tt.want, got); d != "" {
				t.Error(d)
			}
		})
	}
}

func TestCIRunsWhatTheUsualSpeedLeavesOfTheLab(t *testing.T) {
	for listed, want := range map[string][]string{
		"":                          nil,
		"TestEdge":                  {"lab:TestEdge ^TestEdge$"},
		"TestEdge/h2 TestEdge/h3":   {"lab:TestEdge ^TestEdge$/^h2$|^TestEdge$/^h3$"},
		"TestPages/tutorial":        {"lab:TestPages/tutorial ^TestPages$/^tutorial$"},
		"TestPages":                 {"lab:TestPages/tutorial ^TestPages$/^tutorial$"},
		"TestChaos TestPages/zones": nil, // they are long too
	} {
		s := exampleSuite(true)
		s.ci = testList{labDir: strings.Fields(listed)}
		jobs, err := s.planJobs(full, "")
		check(t, err)

		var got []string
		for _, j := range filter(jobs, job.isLab) {
			got = append(got, j.name+" "+j.run)
		}

		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("with %q in the list: %s", listed, d)
		}
	}
}

func TestPlanQuick(t *testing.T) {
	s := exampleSuite(true)
	s.packages = append(s.packages, pkg{dir: "namesake", tests: []string{"TestSlow"}})

	want := [][]string{
		{"./namesake"},
		{"-skip=^TestSlow$", "./pure"},
		{"-skip=^TestBusy$/^rare$", "./a/busy"},
		{"-skip=^TestChaos$|^TestPages$/^zones$", "./lab"},
	}
	if d := cmp.Diff(want, s.planQuick()); d != "" {
		t.Error(d)
	}
}

func TestPlanJobsAlone(t *testing.T) {
	s := exampleSuite(true)
	s.alone = testList{"pure": {"TestSlow"}, "b/busy": {"TestHeavy"}, "lab": {"TestEdge"}}
	for speed, want := range map[string][]string{
		full:     {"pure false ^TestSlow$", "b/busy false ", "lab:TestEdge false ^TestChaos$|^TestPages$/^zones$"},
		thorough: {"pure false ^TestSlow$", "pure:TestSlow true ", "b/busy:TestHeavy true ", "lab:TestEdge true "},
	} {
		jobs, err := s.planJobs(speed, "Pure|Slow|Heavy|Edge")
		check(t, err)

		var got []string
		for _, j := range jobs {
			got = append(got, fmt.Sprintf("%s %t %s", j.name, j.alone, j.skip))
		}

		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%s: %s", speed, d)
		}
	}
}

func TestPlanBuilds(t *testing.T) {
	jobs, err := exampleSuite(true).planJobs(full, ".")
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, args := range planBuilds(jobs) {
		got = append(got, strings.Join(args[slices.Index(args, "-o")-1:], " "))
	}

	want := []string{
		"-race=false -o bin/tests/plain0/ ./pure ./a/busy ./lab",
		"-race=true -o bin/tests/race0/ ./a/busy",
		"-race=false -o bin/tests/plain1/ ./b/busy",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestParseList(t *testing.T) {
	packages := exampleSuite(true).packages
	long, err := parseList(longFile, "# Why.\n\nlab  TestPages/zones  # 40 s\r\npure *\npure -race", packages)
	want := testList{"lab": {"TestPages/zones"}, "pure": {"TestPure", "TestSlow", raceOnly}}
	if !cmp.Equal(long, want) {
		t.Errorf("got %v, %v; want %v", long, err, want)
	}

	for line, want := range map[string]string{
		"TestPure":      "want a directory and a test",
		"pure TestGone": "pure has no test TestGone",
		"gone -race":    "gone has no test",
	} {
		if _, err := parseList(longFile, line, packages); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", line, err, want)
		}
	}
}

func TestMayCollectLess(t *testing.T) {
	for dir, want := range map[string]bool{
		"internal/control": true, "test/sim/swarm": true, "internal/controller": false, "compat": false, labDir: false,
	} {
		if got := (job{pkg: pkg{dir: dir}}).mayCollectLess(); got != want {
			t.Errorf("%s: got %t, want %t", dir, got, want)
		}
	}
}

func TestPutLongestFirst(t *testing.T) {
	got := putLongestFirst([]job{{name: "a"}, {name: "client", pkg: pkg{dir: clientDir}}, {name: "b"}})
	if names := fmt.Sprintln(got[0].name, got[1].name, got[2].name); len(got) != 3 || names != "client a b\n" {
		t.Errorf("got %v, want the client, a and b", got)
	}
}
