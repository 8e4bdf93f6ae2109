//go:build releases

package releases

import "testing"

// The release's programs for Qpid JMS and Spring see what its own tests expect.
func TestJavaClients(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r release) {
		output(t, r.command(t, "mvn", "-q", "-B", "-f", "tests/interop/pom.xml", "compile"))
		r.goTest(t, "tests/interop", "-tags", "interop", "-run", "^Test(HelloOfThePage|QpidJMS|Spring)", "./tests/interop")
	})
}
