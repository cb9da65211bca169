// Runs before the scripts of each page. It counts the work that a page has started, so that
// tests never act on a page that is about to change.
(() => {
  const { setTimeout, clearTimeout } = window;
  const timers = new Set();
  let requests = 0, hash = location.hash;

  window.setTimeout = (f, delay) => {
    const id = setTimeout(() => (timers.delete(id), f()), delay);
    timers.add(id);
    return id;
  };
  window.clearTimeout = (id) => (timers.delete(id), clearTimeout(id));
  for (const [owner, name] of [[window, "fetch"], [Response.prototype, "json"], [Response.prototype, "text"]]) {
    const original = owner[name];
    owner[name] = function (...args) {
      requests++;
      return original.apply(this, args).finally(() => requests--);
    };
  }
  addEventListener("hashchange", () => (hash = location.hash));
  const isIdle = () => !requests && !timers.size && hash === location.hash && !document.getAnimations().some((a) => a instanceof CSSTransition);

  // awaitIdle resolves to true once the page is idle and condition holds, or to false after timeout milliseconds.
  window.awaitIdle = async (condition, timeout) => {
    for (const end = performance.now() + timeout; performance.now() < end; ) {
      await new Promise((resolve) => setTimeout(resolve, 10));
      if (isIdle() && condition()) return true;
    }
    return false;
  };
})();
