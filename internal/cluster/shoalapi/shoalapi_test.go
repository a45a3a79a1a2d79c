package shoalapi

import (
	"encoding/json"
	"reflect"
	"testing"
)

func TestForEscapesTheName(t *testing.T) {
	const want = "/shoal/v1/services/a%2Fb%3F%20c/run"
	if got := PathServiceRun.For("a/b? c"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The daemon and the client share these names, so only a client of another version would notice a change.
func TestHeadersKeepTheirNames(t *testing.T) {
	for got, want := range map[string]string{
		HeaderNode:      "Shoal-Node",
		HeaderDryRun:    "Shoal-Dry-Run",
		HeaderStale:     "Shoal-Stale",
		MediaTypeBackup: "application/vnd.shoal.backup",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// The same holds for the fields of messages. A new field belongs into its sample.
func TestMessagesKeepTheirFields(t *testing.T) {
	const at = `"2026-05-01T12:00:00Z"`
	for message, sample := range map[any]string{
		new(Created):         `{"ID":"a"}`,
		new(RunStarted):      `{"Run":1}`,
		new(MoveStarted):     `{"Move":"a"}`,
		new(BackupRequested): `{"Request":1}`,
		new(PlacePassword):   `{"Password":"a"}`,
		new(RotateRequest):   `{"Data":"YQ=="}`,
		new(Rotation):        `{"ID":"a","Version":2,"Updated":true,"Services":["s"]}`,
		new(FileVersion): `{"ID":"a","Name":"n","Version":2,"Current":true,"CreatedAt":` + at + `,"UpdatedAt":` + at +
			`,"Services":["s"]}`,
		new(DryRunChange): `{"Kind":"service","Action":"update","ID":"a","Name":"n",
			"Fields":[{"Path":"p","From":"1","To":"2"}],"Tasks":{"Replaced":1,"Started":2,"Stopped":3,"Runs":true},
			"Notes":["n"]}`,
		new(FinishedUpgrade): `{"From":3,"To":4}`,
		new(ServiceScale): `{"ServiceID":"a","ServiceName":"n","Min":1,"Max":5,"CPU":50,"Memory":60,"Connections":7,
			"UpWindow":"1m","DownWindow":"5m","Tolerance":0.1,"Replicas":2,"Wanted":3,"Why":"w","ChangedAt":` + at + `,
			"Decisions":[{"At":` + at + `,"From":1,"To":2,"Reason":"r"}]}`,
		new(JobSchedule): `{"ServiceID":"a","ServiceName":"n","Schedule":"@daily","Timezone":"UTC",
			"Concurrency":"forbid","Deadline":"1h","Suspended":true,"Next":` + at + `,"Runs":[{"Run":1,
			"Scheduled":` + at + `,"StartedAt":` + at + `,"EndedAt":` + at + `,"Result":"failed","Reason":"r"}]}`,
		new(SwarmHealth): `{"Status":"ok","Reasons":["r"],"Warnings":["w"],"Leader":"a","Epoch":1,"Level":3,"Voters":3,
			"Quorum":2,"Reachable":3,"Tolerance":1,"Managers":[{"ID":"a","Hostname":"h","Addr":"h:1","Voter":true,
			"Leader":true,"Reachable":true,"Lag":1,"LastContact":2,"CertificateNotAfter":` + at + `,
			"CertificateLate":true,"DiskFree":3,"DiskTotal":4,"ClockOffset":5}]}`,
		new(NetworkCheck): `{"Networks":[{"ID":"a","Name":"n","NodeID":"b","Hostname":"h","Differences":["d"]}],
			"Silent":[{"NodeID":"c","Hostname":"h","Why":"w"}],"Down":[],"Warnings":["w"]}`,
	} {
		decode(t, []byte(sample), message)
		encoded, err := json.Marshal(message)
		if err != nil {
			t.Fatal(err)
		}

		var got, want any
		decode(t, encoded, &got)
		decode(t, []byte(sample), &want)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%T: got %s, want %s", message, encoded, sample)
		}
	}
}

func decode(t *testing.T, data []byte, into any) {
	t.Helper()
	if err := json.Unmarshal(data, into); err != nil {
		t.Fatalf("%s: %v", data, err)
	}
}
