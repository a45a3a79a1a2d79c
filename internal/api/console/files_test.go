package console

import (
	"archive/tar"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/filelist"
)

// newFilesFixture adds the volume "data" of shop, in which each path is a file. Its node counts the requests.
func newFilesFixture(t *testing.T) (f *fixture, requests *int) {
	f, requests = newFixture(t), new(int)
	f.write(store.Create(&cluster.Volume{
		ID:      "data",
		Name:    "shop_data",
		Home:    "node1id",
		Epoch:   2,
		Owners:  []string{cluster.StackOwner("shop")},
		Former:  []cluster.FormerHome{{Node: "node1id", Epoch: 1}},
		Reports: map[string]cluster.VolumeReport{"node1id": {Aside: []cluster.AsideData{{Name: "shop_data@1", Epoch: 1}}}},
	}))

	f.stubs.HandleFunc("/shoal/v1/stacks/shop/folder/", func(w http.ResponseWriter, r *http.Request) {
		*requests++
		switch r.URL.Path {
		case shoalapi.PathFolderList.For("shop"):
			filelist.Encode(w, filelist.Page{Entry: filelist.Entry{Path: r.FormValue("path"), Time: 1 << 40}})
		case shoalapi.PathFolderRead.For("shop"):
			archive := tar.NewWriter(w)
			archive.WriteHeader(&tar.Header{Name: "file", Size: 8})
			fmt.Fprint(archive, "<script>")
			archive.Close()
		}
	})
	return f, requests
}

func TestOnlyAnOperatorOfItsStackReachesAVolumesFiles(t *testing.T) {
	f, requests := newFilesFixture(t)
	for _, c := range []struct {
		grants, method, path string
		want                 int
	}{
		{"viewer", "GET", "data", http.StatusForbidden},
		{"viewer:shop,operator:bank", "GET", "data/content?path=a", http.StatusForbidden},
		{"viewer:shop", "PUT", "data/content?path=a", http.StatusForbidden},
		{"operator:bank", "GET", "data", http.StatusNotFound},
		{"operator:bank", "GET", "data/content?version=shop_data@1", http.StatusNotFound},
		{"operator:shop", "GET", "data?version=bank_data@1", http.StatusNotFound},
		{"operator:shop", "GET", "data?path=%252e%252e/a", http.StatusBadRequest},
		{"admin", "PUT", "data/content?path=a&version=shop_data@1", http.StatusBadRequest},
	} {
		if w := f.request(f.as(c.grants), c.method, "/api/files/"+c.path, nil); w.Code != c.want || *requests > 0 {
			t.Errorf("%+v: got status %d and %s, after %d requests to the node", c, w.Code, w.Body, *requests)
		}
	}

	for grants, want := range map[string]bool{"viewer": false, "operator:shop": true} {
		view := decode[wire.Volumes](t, f.get(grants, "views/volumes"), http.StatusOK)
		wantText(t, view.Volumes["data"].CanBrowse, fmt.Sprint(want))
	}

	decode[wire.Error](t, f.post("operator:shop", "remove-aside", wire.Input{Target: "data", Version: "shop_data@1"}),
		http.StatusForbidden)
	decode[wire.Error](t, f.post("admin", "remove-aside", wire.Input{Target: "data"}), http.StatusBadRequest)
}

func TestAFilesNameAndContentStayText(t *testing.T) {
	f, _ := newFilesFixture(t)
	const path = "a%22%0D%0AX:%20%FF%E2%80%AE.html"
	query := "?path=" + url.QueryEscape(path)

	file := decode[wire.FileListing](t, f.get("operator:shop", "files/data"+query), http.StatusOK).File
	wantText(t, file.Name, `"a\"\r\nX: \xff\u202e.html"`)
	wantText(t, file.Path, path)

	w := f.get("operator:shop", "files/data/content"+query)
	wantText(t, w.Body, "<script>")
	for name, want := range map[string]string{
		"Content-Type":            "application/octet-stream",
		"Content-Disposition":     `attachment; filename="a\\\"\\r\\nX: \\xff\\u202e.html"`,
		"Content-Security-Policy": "default-src 'none'; sandbox",
		"X-Content-Type-Options":  "nosniff",
	} {
		wantText(t, w.Header().Get(name), want)
	}
}
