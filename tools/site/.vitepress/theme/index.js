// The default theme. Its font is among the files of the site.
import "./style.css";
import "./home.css";

export { default } from "vitepress/theme";
