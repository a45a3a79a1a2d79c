package proxy

import (
	"io"
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"
	"golang.org/x/net/websocket"

	"shoal.dev/shoal/lab/browser"
)

// socketPage shows how it was loaded, and what happens on its WebSocket.
const socketPage = `<!doctype html><link rel="icon" href="data:,"><main></main><script>
	const show = text => document.querySelector("main").append(text + ". ")
	const socket = new WebSocket(location.href.replace("http", "ws") + "echo", "chat")
	show("loaded by " + performance.getEntriesByType("navigation")[0].nextHopProtocol)
	socket.onopen = () => show("opened " + socket.protocol)
	socket.onmessage = e => show("received " + e.data)
	socket.onclose = e => show("closed " + e.code)
</script>`

// A browser that has an HTTP/2 connection must not be led to try the WebSocket on it.
func TestWebSocketFromABrowser(t *testing.T) {
	task := http.NewServeMux()
	task.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, socketPage) })
	task.Handle("/echo", websocket.Handler(func(c *websocket.Conn) {
		io.Copy(c, c)
		c.Close()
	}))

	chromium := browser.Start(t, chromedp.IgnoreCertErrors)
	for _, protocol := range []string{"http/1.1", "h2"} {
		e := startEdge(t, task.ServeHTTP, wrappers...)
		url := map[string]string{"http/1.1": "http://" + e.plain, "h2": "https://" + e.secure}[protocol]
		page := chromium.Open(t, url, browser.Options{})
		page.See("loaded by "+protocol, "opened chat")

		e.config.Routes = nil
		e.apply()
		page.Eval(`socket.send("grüezi")`)
		page.See("received grüezi")

		page.Eval(`socket.close()`)
		page.See("closed 1000")
	}
}
