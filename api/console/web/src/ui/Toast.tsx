import { useEffect, useState } from "react";
import { visible } from "./text";

let show = (_: { text: string }) => {};

/** Shows a confirmation message for a few seconds. */
export const toast = (text: string) => show({ text });

/** The place where toasts appear. */
export function Toasts() {
  const [message, setMessage] = useState<{ text: string }>();
  useEffect(() => {
    show = setMessage;
    const timer = setTimeout(() => setMessage(undefined), 4000);
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <div className="toasts" role="status" data-react-aria-top-layer>
      {message && <p>{visible(message.text)}</p>}
    </div>
  );
}
