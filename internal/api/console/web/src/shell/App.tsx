// The pages and their navigation.

import { Route, Routes } from "react-router";
import { Page } from "../ui/layout";
import { Shell } from "./Shell";

export function App() {
  return (
    <Shell navigation={<></>} tools={null}>
      <Routes>
        <Route path="*" element={<Page title="Not found">{null}</Page>} />
      </Routes>
    </Shell>
  );
}
