package rollcall

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"rollcall.example/rollcall.git/agent/go/internal/testcluster"
)

// snippetImports has the packages that the manual's snippets use.
const snippetImports = `package main

import ("context"; "errors"; "fmt"; "io"; "net/http"; "os"; "time"; "golang.org/x/crypto/ssh"; %[1]q; "%[1]sv1")
`

// TestManual follows docs/calling/go.md outside the checkout. It installs the current commit from a
// git URL, runs the first program, and compiles the other snippets.
func TestManual(t *testing.T) {
	if testing.Short() {
		t.Skip("it downloads and builds modules")
	}
	cluster := testcluster.Start(t, 1)
	cluster.Agent(t, cluster.Servers, "--device-id", "demo-1", "--group", "demo", "--action", "echo=echo")
	client := startDevice(t, cluster, cluster.Servers).client
	check(t, <-startCall(t.Context(), client, Request{Group: "demo", Action: "echo", ConnectWait: patience}))

	checkout, err := filepath.Abs("../../..")
	check(t, err)
	page, err := os.ReadFile(filepath.Join(checkout, "docs/calling/go.md"))
	check(t, err)
	text := strings.NewReplacer(
		"/path/to/rollcall", checkout,
		`"http://127.0.0.1:7400"}`,
		fmt.Sprintf(`"https://%s"}, CAFile: %q, TokenFile: "shop.token"`, cluster.APIs[0], cluster.File("ca.pem")),
	).Replace(string(page))
	blocks := map[string][]string{}
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(text, -1) {
		blocks[block[1]] = append(blocks[block[1]], block[2])
	}
	snippets := fmt.Sprintf(snippetImports, reflect.TypeFor[Config]().PkgPath())
	for _, snippet := range blocks["go"][1:] {
		snippets += "func _(ctx context.Context, client *rollcall.Client, sshConfig *ssh.ClientConfig) error {\n" + snippet + "return nil\n}\n"
	}
	dir := t.TempDir()
	for name, content := range map[string]string{
		"main.go": blocks["go"][0], "snippets.go": snippets, "shop.token": cluster.Token("shop", time.Now().Add(time.Hour)),
	} {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}

	shell := exec.Command("bash", "-ec", "go mod init shop\n"+blocks["sh"][0]+"go run .")
	shell.Dir, shell.Env = dir, append(os.Environ(), "GIT_CONFIG_GLOBAL="+filepath.Join(dir, "gitconfig"))
	if output, err := shell.CombinedOutput(); err != nil || !bytes.HasSuffix(output, []byte("demo-1: hello\n")) {
		t.Fatalf("%v:\n%s", err, output)
	}
}
