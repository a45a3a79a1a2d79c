package filelist

import (
	"bytes"
	"reflect"
	"testing"
)

func TestEncodingKeepsAnyName(t *testing.T) {
	want := State{
		Base:    Base{"\xff": {Entry: Entry{Content: File([]byte{0xfe, 0}), Mode: 0o600}, Replaced: []Content{Absent}}},
		Present: []Present{{Entry: Entry{Content: Link("\xfe")}, IsOpen: true, Companions: []string{"a-wal"}}},
	}

	var encoded bytes.Buffer
	var got State
	if err := Encode(&encoded, want); err != nil {
		t.Fatal(err)
	}
	if err := Decode(&encoded, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

// FuzzDelivery checks that no list which passes its check names a path outside the mount that it is for.
func FuzzDelivery(f *testing.F) {
	for _, name := range []string{".", "a/b", "../a", "a/../..", "/a", ""} {
		data, _ := encoding.Marshal(Delivery{Entries: []Entry{{Path: name, Content: Folder}}, Kept: []string{name}})
		f.Add(data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		var d Delivery
		if decoding.Unmarshal(data, &d) != nil || d.Check() != nil {
			return
		}

		base := Base{"other": {Entry: Entry{Content: Folder}}, "mount/gone": {Entry: Entry{Content: Folder}}}
		for _, c := range d.Compare(base, "mount") {
			if _, isWithin := Below("mount", c.To.Path); !isWithin {
				t.Errorf("got a change of %q, want only those in the mount", c.To.Path)
			}
		}
	})
}
