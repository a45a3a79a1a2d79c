package control_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
)

func TestUnknownAndMisplacedLabelsAreNamed(t *testing.T) {
	const service, container, volume = "service", "container", "volume"
	for _, tt := range []struct{ place, key, value, want string }{
		{service, "shoal.htpp", "a.test", "on service web: the nearest known label is shoal.http"},
		{service, "Shoal.Sticky", "true", "the nearest known label is shoal.sticky"},
		{service, "shoal.depends_on", "db", "the nearest known label is shoal.depends-on"},
		{service, "shoal.data-overlap", "true", "the nearest known label is shoal.data.overlap"},
		{service, "shoal.copie", "1", "the nearest known label is shoal.copies, on the volume"},
		{service, "shoal.copies", "1", "put it on the volume"},
		{service, "shoal.allow-privileged", "true", "put it on the swarm"},
		{service, "shoal.shared", "yes", "it takes true or false"},
		{service, "shoal.alert", "", "it takes on or off"},
		{service, "shoal.", "", "the nearest known label is"},
		{service, "shoal.alert", "false", ""},
		{service, "shoals.http", "a.test", ""},
		{container, "shoal.alert", "false", "on the containers of web: put it on the service (deploy.labels"},
		{container, "shoal.htpp", "a.test", "shoal.http, on the service"},
		{volume, "shoal.backups", "s3", "on volume data: the nearest known label is shoal.backup"},
		{volume, "shoal.data.overlap", "true", "put it on the service"},
		{volume, "shoal.shared", "true", ""},
	} {
		c, _ := newEdgeControl(t)
		labels := map[string]map[string]string{tt.place: {tt.key: tt.value}}
		web := specWithVolume("web", "data", labels[volume])
		web.Labels, web.TaskTemplate.ContainerSpec.Labels = labels[service], labels[container]

		created, err := c.CreateService(t.Context(), web, control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		got := strings.Join(created.Warnings, "\n")
		if !strings.Contains(got, tt.want) || strings.Contains(got, "no effect") != (tt.want != "") {
			t.Errorf("%s on the %s: got %q, want %q", tt.key, tt.place, got, tt.want)
		}
	}
}

// Only hooks work on a container, so every other label gets a warning there, which for a known one names its place.
func TestEveryDocumentedLabelIsKnown(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/labels.md")
	if err != nil {
		t.Fatal(err)
	}

	web := spec("web", 1)
	web.TaskTemplate.ContainerSpec.Labels = map[string]string{}
	for _, row := range regexp.MustCompile("(?m)^\\| `(shoal\\.[^`]+)`").FindAllStringSubmatch(string(page), -1) {
		if cluster.PartOf(row[1]) == 0 { // a label that restricts something may be refused there
			web.TaskTemplate.ContainerSpec.Labels[row[1]] = ""
		}
	}
	delete(web.TaskTemplate.ContainerSpec.Labels, cluster.LabelSide) // a task's
	delete(web.TaskTemplate.ContainerSpec.Labels, cluster.LabelCanaryTask)

	c, _ := controltest.New(t, nil)
	created, err := c.CreateService(t.Context(), web, control.UpdateOptions{})
	if err != nil || len(created.Warnings) == 0 {
		t.Fatalf("got %v, %v; want warnings", created, err)
	}

	for _, warning := range created.Warnings {
		if !strings.Contains(warning, "put it on") {
			t.Errorf("the label table lacks a label: %s", warning)
		}
	}
}

func TestTheOverlapLabelIsABoolean(t *testing.T) {
	c, _ := newEdgeControl(t)
	for _, value := range []string{"yes", ""} {
		db := specWithVolume("db", "data", nil)
		db.Labels = map[string]string{cluster.LabelOverlap: value}
		_, err := c.CreateService(t.Context(), db, control.UpdateOptions{})
		if err == nil || !strings.Contains(err.Error(), "must be true or false") {
			t.Errorf("%q: got %v, want a refusal", value, err)
		}
	}
}
