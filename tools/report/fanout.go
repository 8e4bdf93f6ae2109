package report

import "sync"

// maxConcurrent is how many routers a diagnosis asks at a time. Each has one request outstanding, on links of its own.
const maxConcurrent = 100

// askEach calls ask for each of the routers, and returns the results in the routers' order. ask may change only its own router's state.
func askEach[Router, Result any](opts Options, routers []Router, ask func(Router) Result) []Result {
	slots := make(chan struct{}, 1)
	if opts.Concurrent {
		slots = make(chan struct{}, maxConcurrent)
	}
	results := make([]Result, len(routers))
	var running sync.WaitGroup
	var mu sync.Mutex // guards done and the calls of opts.Progress
	done := 0
	for i, router := range routers {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			results[i] = ask(router)
			mu.Lock()
			defer mu.Unlock()
			done++
			if opts.Progress != nil {
				opts.Progress(done, len(routers))
			}
		})
	}
	running.Wait()
	return results
}
